package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/fsync"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

const binaryName = "holdfast"

// binary is the program that the end-to-end tests run.
var binary string

func TestMain(m *testing.M) {
	supervisor.RunGuardIfRequested()
	if strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") == binaryName {
		fsync.Skip = true
		Main()
	}
	go paceCollector() // as in Main: each command builds the whole tree of commands, which becomes garbage
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "holdfast-e2e-")
		if err == nil {
			defer os.RemoveAll(dir)
			binary, err = installBinary(dir)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return paralleltest.Main(m)
	}())
}

// installBinary saves a link by copying the test binary, which runs [Main] under its new name. The
// slow tests build the real binary. So does a run under the race detector, whose copy would be slow.
func installBinary(dir string) (string, error) {
	info, _ := debug.ReadBuildInfo()
	race := slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	if race || slowtest.Choose(false, true) {
		return gobuild.Holdfast(context.Background(), dir)
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	content, err := os.ReadFile(self)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, binaryName)
	if runtime.GOOS == "windows" {
		path += ".exe"
	}
	return path, os.WriteFile(path, content, 0o755)
}
