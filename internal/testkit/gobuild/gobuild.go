// Package gobuild compiles binaries for tests and fault injection, from this module or from the
// source of a release. The caller must run inside the module.
package gobuild

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

const holdfastPackage = "github.com/holdfast-registry/holdfast/cmd/holdfast"

// built caches the path of each binary by its source, package and flags.
var built struct {
	sync.Mutex
	binaries map[string]string
}

// Holdfast compiles the holdfast binary into dir and returns its path. The flags are passed to
// go build, for example -tags=failpoints. A later call with the same flags returns the first
// binary while it exists, whatever directory that call names.
func Holdfast(ctx context.Context, dir string, flags ...string) (binary string, err error) {
	return compile(ctx, "", holdfastPackage, dir, flags)
}

// Package is like [Holdfast] for another main package of the module.
func Package(ctx context.Context, importPath, dir string, flags ...string) (binary string, err error) {
	return compile(ctx, "", importPath, dir, flags)
}

// Release is like [Holdfast] for a released version, which it checks out from the git history.
func Release(ctx context.Context, r release.Release, dir string, flags ...string) (binary string, err error) {
	source, err := r.Checkout(ctx, dir)
	if err != nil {
		return "", err
	}
	return compile(ctx, source, holdfastPackage, dir, flags)
}

// compile builds in the module at source, or in the caller's module if source is empty.
func compile(ctx context.Context, source, importPath, dir string, flags []string) (binary string, err error) {
	built.Lock()
	defer built.Unlock()
	joined := strings.Join(append([]string{source, importPath}, flags...), " ")
	if cached := built.binaries[joined]; cached != "" {
		if _, err := os.Stat(cached); err == nil {
			return cached, nil
		}
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	binary = filepath.Join(dir, strconv.Itoa(len(built.binaries)), path.Base(importPath))
	var output bytes.Buffer
	arguments := append([]string{"build", "-o", binary}, flags...)
	command := exec.CommandContext(ctx, "go", append(arguments, importPath)...)
	command.Dir, command.Stdout, command.Stderr = source, &output, &output
	if err := command.Run(); err != nil {
		return "", fmt.Errorf("go build %s: %w\n%s", importPath, err, strings.TrimSpace(output.String()))
	}
	if built.binaries == nil {
		built.binaries = make(map[string]string)
	}
	built.binaries[joined] = binary
	return binary, nil
}
