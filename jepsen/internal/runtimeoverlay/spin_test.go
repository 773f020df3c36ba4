//go:build slow && !race

package runtimeoverlay

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

func TestOverlay_LoopThatNeverBlocks(t *testing.T) {
	binary := buildWithOverlay(t, "./testdata/spin")
	run := func(test string) (string, error) {
		// A process that spins cannot enforce its own -test.timeout.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.run="+test)
		cmd.Env = []string{"GOMAXPROCS=1"}
		output, err := cmd.CombinedOutput()
		return string(output), err
	}

	output, err := run("TestWaitForGoroutine")
	if err != nil || !strings.Contains(output, "--- PASS") {
		t.Errorf("a loop that waits for another goroutine must be preempted, got %v:\n%s", err, output)
	}

	output, err = run("TestWaitForSleeper")
	if err != nil || !strings.Contains(output, "--- PASS") {
		t.Errorf("a loop must outlast a sleep that the simulation has injected, got %v:\n%s", err, output)
	}

	output, err = run("TestWaitForClock")
	for _, want := range []string{"fatal error: simulation: the clock has stopped", "spin.spinUntil", "spin.closeAfterSleep"} {
		if !strings.Contains(output, want) {
			t.Fatalf("a loop that waits for the clock must end the run and print %q, got %v:\n%s", want, err, output)
		}
	}
}

// buildWithOverlay returns the path of a package's test binary.
func buildWithOverlay(t *testing.T, pkg string) string {
	toolchain, err := Installed(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := toolchain.Check(); err != nil {
		t.Skip(err) // an upgrade of Go need not wait for the overlay
	}
	edits, err := toolchain.Edits()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	overlay, err := variant.Overlay(dir, edits)
	if err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(dir, "overlay.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", overlay, "-o", binary, pkg)
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", pkg, err, output)
	}
	return binary
}
