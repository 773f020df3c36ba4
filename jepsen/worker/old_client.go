package worker

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

//go:embed testdata/oldclient/main.go
var oldClientSource []byte

// BuildOldClient builds a worker of the locks workload with the client of 0.6.0, the last that polls. It
// writes into dir, and returns the binary. Without the git history, it returns [release.ErrNoHistory].
func BuildOldClient(ctx context.Context, dir string) (binary string, err error) {
	module, err := release.V0_6.Checkout(ctx, dir)
	if err != nil {
		return "", err
	}
	binary = filepath.Join(module, "oldclient")
	if err := os.WriteFile(binary+".go", oldClientSource, 0o600); err != nil {
		return "", err
	}
	if output, err := exec.CommandContext(ctx, "go", "build", "-C", module, "-o", binary, binary+".go").CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the old client: %w\n%s", err, output)
	}
	return binary, nil
}
