//go:build unix && slow

package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestANodeSetsWhatTheClusterLostAside brings an old copy of n3's folder back while n2, the
// only other node that has the writes since then, is down. n2 is killed at every step that
// it takes to keep them.
func TestANodeSetsWhatTheClusterLostAside(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	cluster := newArmed(t)
	c, err := client.Dial(cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	n1, n2, n3 := cluster.Node(0), cluster.Node(1), cluster.Node(2)
	point := pointOf(n2)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	register := func(id string) {
		t.Helper()
		_, err := c.RegisterProcess(t.Context(), note(id))
		must(err)
	}
	term := func() uint64 {
		t.Helper()
		status, err := c.ClusterStatus(t.Context())
		must(err)
		return status.Term
	}

	must(cluster.Start(), cluster.AwaitReady(t.Context()), n1.Stop(), n3.AwaitReady(t.Context()))
	register("old")
	copied := filepath.Join(t.TempDir(), "copied")
	nodetest.Eventually(t, "the folder is copied", func() error {
		return errors.Join(os.RemoveAll(copied), os.CopyFS(copied, os.DirFS(n3.DataDir)))
	})
	register("lost-1")
	register("lost-2")
	lostTerm := term()
	must(n2.Stop(), n3.Stop(), os.RemoveAll(n3.DataDir), os.Rename(copied, n3.DataDir))
	must(n1.Start(), n3.Start(), n1.AwaitReady(t.Context()), n3.AwaitReady(t.Context()))
	// Raft does not see that a term had two leaders.
	for term() <= lostTerm {
		must(c.TransferLeadership(t.Context(), ""))
	}
	register("after")

	// At the second it has decided, and started itself again.
	points := []string{
		"displaced.prepared", "recover.moved.applied.json", "recover.placed.applied.json", "recover.moved.log", "recover.placed.log",
		"recover.moved.snapshots", "recover.placed.snapshots", "recover.moved.raft.db", "recover.placed.raft.db", "recover.kept",
	}
	for _, name := range points {
		must(os.WriteFile(point, []byte(name), 0o600), n2.Start())
		if err := n2.AwaitCrash(t.Context()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	must(os.Remove(point), n2.Start(), n2.AwaitReady(t.Context()))
	nodetest.Eventually(t, "all nodes have the same state", func() error {
		report, err := c.VerifyState(t.Context())
		if err == nil && !report.Agree {
			err = errors.New("they differ")
		}
		return err
	})
	if log, err := os.ReadFile(n2.LogPath()); err != nil || strings.Count(string(log), "kills itself") != len(points) || !strings.Contains(string(log), "restarting node") {
		t.Errorf("n2 was not killed at each step (%v):\n%s", err, log)
	}

	status, err := c.ClusterStatus(t.Context())
	must(err)
	kept := filepath.Join(n2.DataDir, "before-1")
	if len(status.Findings) == 0 || status.Findings[0].Check != "history" || status.Findings[0].Severity != registry.SeverityCritical ||
		status.Findings[0].Node != "n2" || !strings.Contains(status.Findings[0].Advice, kept) {
		t.Errorf("what to look at: %+v", status.Findings)
	}
	output, err := exec.CommandContext(t.Context(), binary, "inspect", "--data-dir", kept, "--output", "json").CombinedOutput()
	if err != nil || strings.Count(string(output), `"id":"lost-`) != 2 || strings.Contains(string(output), `"id":"old"`) {
		t.Errorf("the folder shows other than the lost writes (%v):\n%s", err, output)
	}
	must(os.RemoveAll(kept))
	status, err = c.ClusterStatus(t.Context())
	must(err)
	for _, finding := range status.Findings {
		if finding.Check == "history" {
			t.Errorf("the folder is gone, and still there is %+v", finding)
		}
	}
}
