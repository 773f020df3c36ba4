//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/work"
)

// runWorker runs a worker in this process until stop is called or the test ends.
func runWorker(t *testing.T, c *client.Client, setup func(*work.Worker), opts ...work.WorkerOption) (stop func()) {
	w := work.NewWorker(c, append([]work.WorkerOption{work.WithLogger(slog.New(slog.NewTextHandler(t.Output(), nil)))}, opts...)...)
	setup(w)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return stop
}

func submitJob(t *testing.T, c *client.Client, kind, id string) {
	t.Helper()
	_, err := work.Submit(t.Context(), c, kind, "", work.ID(id))
	noError(t, err)
}

func awaitJob(t *testing.T, c *client.Client, id string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	_, err := work.Await[any](ctx, c, id)
	noError(t, err)
}

func awaitSuspended(t *testing.T, c *client.Client, id string) {
	t.Helper()
	nodetest.Eventually(t, id+" is suspended", func() error {
		record, err := c.GetProcess(t.Context(), id)
		if err == nil && record.Runs.Parked == nil {
			return errors.New("it is not")
		}
		return err
	})
}

// TestChildKeysSurviveARestore: the backup has a job that has yet to spawn, so its child and grandchild
// run twice, under different IDs. Only the root declares a version.
func TestChildKeysSurviveARestore(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	n, backup := cluster.Node(0), filepath.Join(t.TempDir(), "backup.hfs")
	command := func(args ...string) {
		t.Helper()
		if output, err := exec.CommandContext(t.Context(), binary, args...).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, output)
		}
	}
	start := func() (c *client.Client, stop func()) {
		t.Helper()
		noError(t, errors.Join(n.Start(), n.AwaitReady(t.Context())))
		c, err := client.Dial(cluster.Addrs())
		noError(t, err)
		t.Cleanup(func() { c.Close() })
		return c, runWorker(t, c, handleOrderWithDescendants)
	}
	keysOfOrder := func(c *client.Client) []string {
		t.Helper()
		noError(t, work.Signal(t.Context(), c, "order", "approve", true))
		awaitJob(t, c, "order")
		keys, err := work.Await[[]string](t.Context(), c, "order")
		noError(t, err)
		return keys
	}

	c, stop := start()
	submitJob(t, c, "order", "order")
	awaitSuspended(t, c, "order")
	command("backup", "save", backup, "--addrs", n.Addr)
	before := keysOfOrder(c)
	stop()
	noError(t, errors.Join(n.Stop(), os.RemoveAll(n.DataDir)))
	command("recover", "--data-dir", n.DataDir, "--peers", n.ID+"="+n.Addr, "--from-backup", backup, "--yes")
	c, _ = start()
	command("limit", "resume", "holdfast:hold", "--addrs", n.Addr)
	if after := keysOfOrder(c); len(before) != 2 || before[0] == before[1] || !slices.Equal(before, after) {
		t.Errorf("the keys were %q, and after the restore %q", before, after)
	}
}

// handleOrderWithDescendants makes an order return the keys of its grandchild's and its child's step.
func handleOrderWithDescendants(w *work.Worker) {
	work.HandleWith(w, "order", func(ctx context.Context, run *work.Run, _ string) ([]string, error) {
		if _, err := work.OnSignal[bool](ctx, run, "approve").Await(ctx); err != nil {
			return nil, err
		}
		return work.Spawn[[]string](ctx, run, "pay", "pay", 1).Await(ctx)
	}, work.HandlerVersion(1))
	work.Handle(w, "pay", func(ctx context.Context, run *work.Run, levelsBelow int) (keys []string, err error) {
		if levelsBelow > 0 {
			keys, err = work.Spawn[[]string](ctx, run, "pay", "pay", levelsBelow-1).Await(ctx)
		}
		if err != nil {
			return nil, err
		}
		key, err := work.Do(ctx, run, "charge", func(ctx context.Context) (string, error) { return work.IdempotencyKey(ctx), nil })
		return append(keys, key), err
	})
}
