// Package release lists the released versions and checks out their source from git, for
// compatibility and upgrade tests.
package release

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Release is a released version of Holdfast.
type Release struct {
	// Version is its heading in CHANGELOG.md.
	Version string
	// Commit is the full hash of its commit.
	Commit string
	// Format is the newest format that it reads. It may equal fsm.NewestFormat or be lower.
	Format uint32
}

// The releases, for tests of behavior that is specific to one of them.
var (
	V0_1 = Release{Version: "0.1.0", Commit: "f0268758fed1e6cab41ed5081acb69269282cdbb", Format: 1}
	V0_2 = Release{Version: "0.2.0", Commit: "da15a02adf566aade094e4243e058541b757756f", Format: 2}
	V0_3 = Release{Version: "0.3.0", Commit: "befc2310bfaf69b2d3074fbef74183080da0f2e6", Format: 3}
	V0_4 = Release{Version: "0.4.0", Commit: "07215e0a02f701d8002fb4a9143c5d6a7e223b86", Format: 4}
	V0_5 = Release{Version: "0.5.0", Commit: "98fb452bd74953b947341ac0f8375ff6f254319f", Format: 5}
	V0_6 = Release{Version: "0.6.0", Commit: "bb23d84af50e05d555c0ab5aa06f1b36e56b55f4", Format: 6}
	V0_7 = Release{Version: "0.7.0", Commit: "f5dfff31f78a577f6f19c078491ac5fe9df92690", Format: 7}
)

// All returns every release, oldest first.
func All() []Release { return []Release{V0_1, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7} }

// Newest returns the latest release, which is the default wherever only one is needed.
func Newest() Release {
	all := All()
	return all[len(all)-1]
}

// Since returns the releases that can read a format, oldest first.
func Since(format uint32) []Release {
	return slices.DeleteFunc(All(), func(r Release) bool { return r.Format < format })
}

// Name returns the abbreviated commit hash, which names the release's fixtures and API lists.
func (r Release) Name() string { return r.Commit[:7] }

// ErrNoHistory means that git lacks the commit of a release, as in a shallow clone.
var ErrNoHistory = errors.New("the source of the release is not available")

// Checkout writes the source of the release to a subdirectory of dir and returns its path. Several
// releases can share one dir. The source comes from the repository of the working directory.
func (r Release) Checkout(ctx context.Context, dir string) (source string, err error) {
	git := func(args ...string) (string, error) {
		command := exec.CommandContext(ctx, "git", args...)
		// The files are listed in an index of their own, so that the repository stays as it is.
		command.Env = append(os.Environ(), "GIT_INDEX_FILE="+filepath.Join(dir, r.Name()+".index"))
		output, err := command.CombinedOutput()
		if err != nil {
			err = fmt.Errorf("git %s: %w\n%s", args[0], err, output)
		}
		return strings.TrimSpace(string(output)), err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	if _, err := git("cat-file", "-e", r.Commit+"^{commit}"); err != nil {
		missing := fmt.Errorf("%w: git has no commit %s (%s); run `git fetch --unshallow`", ErrNoHistory, r.Name(), r.Version)
		return "", errors.Join(missing, ctx.Err())
	}
	root, err := git("rev-parse", "--show-toplevel")
	if err != nil {
		return "", err
	}
	source = filepath.Join(dir, r.Name())
	if _, err := git("read-tree", r.Commit); err != nil {
		return "", err
	}
	_, err = git("-C", root, "checkout-index", "--all", "--force", "--prefix="+source+"/")
	return source, err
}
