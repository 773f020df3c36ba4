//go:build unix && slow

package scenarios

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

// workerCommands returns the two workers of the mode.
func (r *replays) workerCommands() []workerCommand {
	today := workerCommand{args: map[string][]string{
		"go":         {os.Args[0]},
		"python":     {os.Getenv("SCENARIO_PYTHON"), "../python/tests/replay_worker.py"},
		"typescript": {"node", filepath.Join(os.Getenv("SCENARIO_TYPESCRIPT"), "build/test/replay-worker.js")},
	}[r.language]}
	switch r.mode {
	case modeMixed:
		return []workerCommand{today, r.releasedWorker(today)}
	case modeRelease:
		return slices.Repeat([]workerCommand{r.releasedWorker(today)}, 2)
	}
	return []workerCommand{today, today}
}

// releasedWorker builds today's interpreter with the SDK of 0.3.0, the last release without a trace.
// Only -replay.mode asks for it, so HOLDFAST_TEST_RELEASES does not apply.
func (r *replays) releasedWorker(today workerCommand) workerCommand {
	source := releasetest.Checkout(r.t, release.V0_3)
	released := workerCommand{args: today.args, settings: []string{"SCENARIO_RELEASE=" + release.V0_3.Version}}
	switch r.language {
	case "go":
		dir := filepath.Join(source, "replayworker")
		check(r.t, os.Mkdir(dir, 0o700))
		files, err := filepath.Glob("replay_worker*_test.go")
		check(r.t, err)
		for _, file := range files {
			r.copySource(file, filepath.Join(dir, strings.TrimSuffix(file, "_test.go")+".go"))
		}
		r.copySource("testdata/released_worker.go", filepath.Join(dir, "main.go"))
		build(r.t, dir, "go", "build", "-tags", "slow", "-o", "worker")
		released.args = []string{filepath.Join(dir, "worker")}
	case "python":
		released.settings = append(released.settings, "PYTHONPATH="+filepath.Join(source, "sdk/python/src"))
	case "typescript":
		dir := filepath.Join(source, "sdk/typescript")
		r.copySource("../typescript/test/replay-worker.ts", filepath.Join(dir, "test/replay-worker.ts"))
		buildTypeScript(r.t, dir)
		released.args = []string{"node", filepath.Join(dir, "build/test/replay-worker.js")}
	}
	return released
}

func (r *replays) copySource(from, to string) {
	text, err := os.ReadFile(from)
	check(r.t, err)
	check(r.t, os.WriteFile(to, bytes.Replace(text, []byte("package scenarios"), []byte("package main"), 1), 0o600))
}
