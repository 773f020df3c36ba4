//go:build unix && slow

package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// TestRecoverIsKilledAtEveryStep: no half of a folder ever starts, and the command
// goes on when it is run again.
func TestRecoverIsKilledAtEveryStep(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Close() })
	n := cluster.Node(0)
	var c *client.Client
	start := func() {
		t.Helper()
		// A client stays with its cluster, and each recovery makes another one.
		if c, err = client.Dial(cluster.Addrs()); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		if err := n.AwaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	run := func(point string, args ...string) (string, error) {
		command := exec.CommandContext(t.Context(), binary, args...)
		command.Env = append(os.Environ(), "HOLDFAST_FAILPOINT="+point)
		output, err := command.CombinedOutput()
		return string(output), err
	}
	start()
	if _, err := c.RegisterProcess(t.Context(), note("kept")); err != nil {
		t.Fatal(err)
	}
	again := []string{"recover", "--data-dir", n.DataDir, "--peers", n.ID + "=" + n.Addr, "--yes"}
	for i, point := range []string{"prepared", "decided", "moved.raft.db", "placed.raft.db", "placed.log", "moved.snapshots", "placed.snapshots", "kept"} {
		t.Run(point, func(t *testing.T) {
			before, err := c.ClusterStatus(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := n.Stop(); err != nil {
				t.Fatal(err)
			}
			if output, err := run("recover."+point, again...); err == nil || !strings.Contains(output, "kills itself") {
				t.Fatalf("the command was not killed: %v\n%s", err, output)
			}
			if point != "prepared" {
				output, err := run("", "serve", "--id", n.ID, "--data-dir", n.DataDir, "--addr", n.Addr, "--peers", n.ID+"="+n.Addr)
				if err == nil || !strings.Contains(output, "run it again") {
					t.Fatalf("a node started in the middle: %v\n%s", err, output)
				}
			}
			if output, err := run("", again...); err != nil {
				t.Fatalf("%v\n%s", err, output)
			}
			start()
			after, err := c.ClusterStatus(t.Context())
			if err != nil || after.ClusterID == before.ClusterID {
				t.Errorf("the cluster was %s and is %s (%v)", before.ClusterID, after.ClusterID, err)
			}
			if _, err := c.GetProcess(t.Context(), "kept"); err != nil {
				t.Errorf("the state is lost: %v", err)
			}
			for _, name := range []string{"raft.db", "log", "snapshots"} {
				if kept, _ := filepath.Glob(filepath.Join(n.DataDir, "before-*", name)); len(kept) != i+1 {
					t.Errorf("%s was replaced %d times, and is kept as %v", name, i+1, kept)
				}
			}
		})
	}
}
