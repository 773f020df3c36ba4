//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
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

// newArmed makes a cluster of three nodes. Each dies at the point in the file beside its
// data folder: see pointOf.
func newArmed(t *testing.T) *localcluster.Cluster {
	t.Helper()
	dir := t.TempDir()
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: dir, Args: nodetest.FastFlags, Env: func(id string) []string {
		return []string{"HOLDFAST_FAILPOINT_FILE=" + filepath.Join(dir, id+pointSuffix)}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cluster.Close()
		for _, n := range cluster.Nodes() {
			if log, err := os.ReadFile(n.LogPath()); err == nil && t.Failed() {
				t.Logf("log of %s:\n%s", n.ID, log)
			}
		}
	})
	return cluster
}

const pointSuffix = ".point"

func pointOf(n *localcluster.Node) string { return n.DataDir + pointSuffix }

// startArmed starts an armed cluster, and returns a client of it.
func startArmed(ctx context.Context, t *testing.T) (*localcluster.Cluster, *client.Client) {
	t.Helper()
	cluster := newArmed(t)
	if err := errors.Join(cluster.Start(), cluster.AwaitReady(ctx)); err != nil {
		t.Fatal(err)
	}
	c, err := client.Dial(cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return cluster, c
}

// awaitRecorded waits until the log of a node has the record of its own start, which is when
// the next start counts further.
func awaitRecorded(ctx context.Context, t *testing.T, c *client.Client, id string) {
	t.Helper()
	nodetest.Eventually(t, "the cluster has format 2", func() error {
		status, err := c.ClusterStatus(ctx)
		if err != nil {
			return err
		}
		for _, m := range status.Members {
			if m.ID == id && (m.Format < 2 || m.Start == 0 || m.Error != "") {
				return errors.New("not yet")
			}
		}
		return nil
	})
}

// TestAFolderThatWentBackwardsIsRefused: the folder of one node comes back from a backup of
// its file system, while another node lags behind.
func TestAFolderThatWentBackwardsIsRefused(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	cluster, c := startArmed(ctx, t)
	behind, knows, reverted := cluster.Node(0), cluster.Node(1), cluster.Node(2)
	awaitRecorded(ctx, t, c, reverted.ID)
	write := func(id string) {
		t.Helper()
		if _, err := c.RegisterProcess(ctx, note(id)); err != nil {
			t.Fatal(err)
		}
	}
	write("old")
	start := startOf(ctx, t, c, reverted.ID)
	copied := filepath.Join(t.TempDir(), "copy")
	// Until its log has the record of a start, a node counts no further.
	for again := true; again; again = startOf(ctx, t, c, reverted.ID) == start {
		if err := reverted.Stop(); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(os.RemoveAll(copied), os.CopyFS(copied, os.DirFS(reverted.DataDir)), reverted.Start(), reverted.AwaitReady(ctx)); err != nil {
			t.Fatal(err)
		}
	}
	write("recorded")
	if err := behind.Stop(); err != nil {
		t.Fatal(err)
	}
	write("new")
	if err := errors.Join(knows.Stop(), reverted.Stop(), os.RemoveAll(reverted.DataDir), os.CopyFS(reverted.DataDir, os.DirFS(copied))); err != nil {
		t.Fatal(err)
	}
	if err := behind.Start(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := reverted.Start(); err != nil {
			t.Fatal(err)
		}
		err := exitOf(ctx, t, reverted)
		if exit := new(exec.ExitError); !errors.As(err, &exit) || exit.ExitCode() != 5 {
			t.Fatalf("the node with an old copy ended with %v, want exit code 5", err)
		}
	}
	if log, err := os.ReadFile(reverted.LogPath()); err != nil || !strings.Contains(string(log), "the data directory was rolled back: "+behind.ID+" has recorded") {
		t.Errorf("its log does not say why (%v):\n%s", err, log)
	}
	if err := errors.Join(knows.Start(), knows.AwaitReady(ctx)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.GetProcess(ctx, "new"); err != nil {
		t.Errorf("an acknowledged write is lost: %v", err)
	}
}

func startOf(ctx context.Context, t *testing.T, c *client.Client, id string) (start uint64) {
	t.Helper()
	nodetest.Eventually(t, "the node tells its start", func() error {
		status, err := c.ClusterStatus(ctx)
		for _, m := range status.Members {
			if m.ID == id {
				start = m.Start
			}
		}
		if start == 0 && err == nil {
			err = errors.New("it does not answer")
		}
		return err
	})
	return start
}

// exitOf waits until a process has ended by itself, and returns how.
func exitOf(ctx context.Context, t *testing.T, n *localcluster.Node) error {
	t.Helper()
	nodetest.Eventually(t, n.ID+" ends", func() error {
		if ended, _ := n.Exited(); !ended {
			return errors.New("it runs")
		}
		return nil
	})
	_, how := n.Exited()
	if err := n.AwaitCrash(ctx); err != nil {
		t.Fatal(err)
	}
	return how
}

// TestANodeThatWasKilledWhileItStartedIsNotRefused kills nodes at every step of a start, one
// and all of them, again and again.
func TestANodeThatWasKilledWhileItStartedIsNotRefused(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	cluster, c := startArmed(ctx, t)
	awaitRecorded(ctx, t, c, "n1")
	for _, point := range []string{"start.drawn", "start.asked"} {
		for _, victims := range [][]*localcluster.Node{cluster.Nodes()[:1], cluster.Nodes()} {
			if _, err := c.RegisterProcess(ctx, note(point+victims[len(victims)-1].ID)); err != nil {
				t.Fatal(err)
			}
			for _, n := range victims {
				if err := n.Kill(); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 {
				for _, n := range victims {
					if err := errors.Join(os.WriteFile(n.DataDir+".point", []byte(point), 0o600), n.Start()); err != nil {
						t.Fatal(err)
					}
				}
				for _, n := range victims {
					if err := n.AwaitCrash(ctx); err != nil {
						t.Fatal(err)
					}
				}
			}
			for _, n := range victims {
				if err := errors.Join(os.Remove(n.DataDir+".point"), n.Start()); err != nil {
					t.Fatal(err)
				}
			}
			if err := cluster.AwaitReady(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
}
