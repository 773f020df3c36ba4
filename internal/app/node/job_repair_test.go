package node_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// withCancelledJobs returns a client of a cluster with the jobs "job-0" and so on.
func withCancelledJobs(t *testing.T, nodes *nodetest.Cluster, count int) *client.Client {
	c, err := client.Dial(nodes.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	for i := range count {
		job, err := work.Submit(t.Context(), c, "job", i, work.ID(fmt.Sprint("job-", i)))
		if err := errors.Join(err, work.Cancel(t.Context(), c, job.ID, "")); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func continueJobs(t *testing.T, c *client.Client, overMs uint64) {
	if _, err := c.StartBulk(t.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: "job", Status: registry.StatusCancelled}, OverMs: overMs}); err != nil {
		t.Fatal(err)
	}
}

func awaitBulk(t *testing.T, c *client.Client, what string, holds func(registry.BulkRecord) bool) {
	t.Helper()
	nodetest.Eventually(t, what, func() error {
		if bulk, err := c.GetBulk(t.Context(), 1); err != nil || !holds(bulk) {
			return fmt.Errorf("%+v, %v", bulk, err)
		}
		return nil
	})
}

func TestABulkOutlivesItsLeader(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	const jobs = 30
	nodes := nodetest.Start(t, 3, nil)
	c := withCancelledJobs(t, nodes, jobs)
	continueJobs(t, c, 3000)
	awaitBulk(t, c, "the bulk has begun", func(b registry.BulkRecord) bool { return b.Done > 0 })
	if err := work.Cancel(t.Context(), c, "job-0", "it matches again"); err != nil {
		t.Fatal(err)
	}
	nodes.Stop(nodes.AwaitLeader())
	awaitBulk(t, c, "the bulk is done", func(b registry.BulkRecord) bool { return b.State == registry.BulkDone && b.Done == jobs })
	for job, err := range work.List(t.Context(), c, registry.ProcessListFilter{Status: registry.StatusAny}) {
		if err != nil || len(job.PastLives) != 1 {
			t.Errorf("%s went on %d times: %v", job.ID, len(job.PastLives), err)
		}
	}
}

func TestABulkPausesAtTheQuota(t *testing.T) {
	t.Parallel()
	c := withCancelledJobs(t, nodetest.Start(t, 1, func(config *node.Config) { config.Limits.StateBytes = 100 << 10 }), 3)
	if _, err := work.Submit(t.Context(), c, "large", strings.Repeat("x", 100<<10), work.ID("large")); err != nil {
		t.Fatal(err)
	}
	continueJobs(t, c, 0)
	awaitBulk(t, c, "the bulk pauses", func(b registry.BulkRecord) bool {
		return b.State == registry.BulkPaused && b.Done == 0 && strings.Contains(b.Halted.Reason, "quota")
	})
	cancelled := work.Cancel(t.Context(), c, "large", "")
	_, pruned := c.PruneProcesses(t.Context(), 1<<62, registry.ProcessListFilter{Kind: "large"})
	if _, resumed := c.SetBulkState(t.Context(), 1, registry.BulkRunning, ""); errors.Join(cancelled, pruned, resumed) != nil {
		t.Fatal(cancelled, pruned, resumed)
	}
	awaitBulk(t, c, "the bulk is done", func(b registry.BulkRecord) bool { return b.Done == 3 })
}

// Covers G8.
func TestAWatchReadsTheEarlierLifeToItsEnd(t *testing.T) {
	t.Parallel()
	c := withCancelledJobs(t, nodetest.Start(t, 1, nil), 1)
	record, err := c.ContinueProcess(t.Context(), "job-0", registry.Continuation{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	var seen []string
	for event, err := range c.WatchEvents(registry.EventWatch{ProcessID: "job-0", After: registry.EventCursor{Life: record.PastLives[0].Life}}).All(ctx) {
		seen = append(seen, cmp.Or(event.EventType, registry.CodeOf(err).String()))
	}
	if got := strings.Join(seen, " "); got != "process.cancel_requested process.cancelled LifeEnded" {
		t.Errorf("the watch brought %s", got)
	}
}
