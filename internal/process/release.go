package process

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/release"
)

// BuildReleased compiles the binary of a release as Build does, from the git history of the
// repository in the working directory.
func BuildReleased(ctx context.Context, r release.Release, dir string, flags ...string) (binary string, err error) {
	source, err := r.Checkout(ctx, dir)
	if err != nil {
		return "", err
	}
	return compile(ctx, source, nodePackage, dir, flags)
}
