//go:build unix && slow

package scenarios

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

// source is one version of Holdfast, whose Go packages and SDKs a test runs.
type source struct {
	root string
	// typescript is the directory of the built TypeScript SDK.
	typescript string
}

func todaysSource(t *testing.T) source {
	return source{absolute(t, "../.."), os.Getenv("SCENARIO_TYPESCRIPT")}
}

// releasedSource builds the TypeScript SDK with the tools that the release has locked, as an
// installation from git does.
func releasedSource(t *testing.T, r release.Release) source {
	root := releasetest.Checkout(t, r)
	s := source{root, filepath.Join(root, "sdk/typescript")}
	if _, found := languages()["typescript"]; found {
		build(t, s.typescript, "npm", "ci", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund")
		build(t, s.typescript, "node", "scripts/build.js")
	}
	return s
}

func (s source) pythonPath() string { return "PYTHONPATH=" + filepath.Join(s.root, "sdk/python/src") }

// scenarioWorker returns the worker of this suite as the version has it.
func (s source) scenarioWorker(t *testing.T, language string) workerCommand {
	args := languages()[language]
	last := len(args) - 1
	switch language {
	case "go":
		args[last] = filepath.Join(t.TempDir(), "worker")
		build(t, s.root, "go", "test", "-c", "-tags", "slow", "-o", args[last], "./sdk/scenarios")
	case "python":
		args[last] = filepath.Join(s.root, "sdk/python/tests/scenario_worker.py")
	case "typescript":
		args[last] = filepath.Join(s.typescript, "build/test/scenario-worker.js")
	}
	return workerCommand{args, []string{s.pythonPath()}}
}

// application returns an application from today's testdata that uses the version's SDK.
func (s source) application(t *testing.T, language, name string) workerCommand {
	file := absolute(t, filepath.Join("testdata", name))
	dir := t.TempDir()
	args := languages()[language]
	last := len(args) - 1
	switch language {
	case "go":
		args[last] = filepath.Join(dir, name)
		build(t, s.root, "go", "build", "-o", args[last], file+".go")
	case "python":
		args[last] = file + ".py"
	case "typescript":
		args[last] = filepath.Join(dir, name+".mts")
		build(t, ".", "cp", file+".ts", args[last])
		check(t, os.Mkdir(filepath.Join(dir, "node_modules"), 0o700))
		check(t, os.Symlink(absolute(t, s.typescript), filepath.Join(dir, "node_modules/holdfast-sdk")))
	}
	return workerCommand{args, []string{s.pythonPath()}}
}

func absolute(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	check(t, err)
	return path
}

func build(t *testing.T, dir string, args ...string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), args[0], args[1:]...)
	command.Dir = dir
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, output)
	}
}
