//go:build unix && slow

package e2e_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestReleasedProgram_ClientTakesNoPlaceholderForAValue: a worker from before large values passes over a
// job with a large input, which the CLI of its release can list but not read.
func TestReleasedProgram_ClientTakesNoPlaceholderForAValue(t *testing.T) {
	for _, r := range release.Before(3) {
		t.Run(r.Name(), func(t *testing.T) {
			source, cli := buildRelease(t, r)
			released, today := buildWorker(t, source, "backlog/main.go"), buildWorker(t, ".", "backlog/main.go")
			paralleltest.Await(t)
			c, addr := startSingleNode(t, binary)
			nodetest.Eventually(t, "the cluster accepts large values", func() error {
				_, err := work.Submit(t.Context(), c, "report", strings.Repeat("x", 2*registry.MaxJSONBytes), work.ID("large"))
				return err
			})
			if _, err := work.Submit(t.Context(), c, "report", "", work.ID("small")); err != nil {
				t.Fatal(err)
			}
			runs := func(worker, id string) {
				t.Helper()
				stop := startWorker(t, worker, "worker", addr)
				if _, err := work.Await[string](t.Context(), c, id); err != nil {
					t.Fatal(err)
				}
				if ran := stop(); ran != id+"/fetch\n"+id+"/send\n" {
					t.Errorf("the worker ran %q", ran)
				}
			}
			runs(released, "small")
			if output, err := exec.CommandContext(t.Context(), cli, "process", "get", "large", "--addrs", addr).CombinedOutput(); err == nil || !strings.Contains(string(output), "upgrade the client") {
				t.Errorf("process get: %v: %s", err, output)
			}
			if output, err := exec.CommandContext(t.Context(), cli, "process", "list", "--addrs", addr).CombinedOutput(); err != nil || !strings.Contains(string(output), "large") {
				t.Errorf("process list: %v: %s", err, output)
			}
			runs(today, "large")
		})
	}
}
