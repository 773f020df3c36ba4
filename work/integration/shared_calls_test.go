package integration_test

import (
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// callCounts returns how often each method of the first node has been called.
func callCounts(t *testing.T, nodes *nodetest.Cluster) map[string]int {
	t.Helper()
	families, err := nodes.Nodes[0].Metrics().Gather()
	check(t, err)
	counts := make(map[string]int)
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			for _, label := range metric.GetLabel() {
				if family.GetName() == "holdfast_grpc_calls_total" && label.GetName() == "method" {
					counts[path.Base(label.GetValue())] += int(metric.GetCounter().GetValue())
				}
			}
		}
	}
	return counts
}

func TestBatching_ShortJobsShareCalls(t *testing.T) {
	t.Parallel()
	const count = 400
	nodes := nodetest.Start(t, 1, nil)
	c := dial(t, nodes)
	// A stalled machine makes writes leave their queue, and workers read the journal.
	nodetest.Eventually(t, "a run with few calls", func() error {
		before := callCounts(t, nodes)
		jobs := submitBacklog(t, c, count)
		_, stop := startWorker(t, c, func(ctx context.Context, run *work.Run, _ any) (any, error) {
			return work.Do(ctx, run, "step", func(context.Context) (int, error) { return 1, nil })
		}, work.WithConcurrency(100))
		defer stop()
		for _, job := range jobs {
			_, err := work.Await[int](t.Context(), c, job.ID)
			check(t, err)
		}
		calls := callCounts(t, nodes)
		for _, method := range []string{"RegisterProcess", "AppendEvent", "EventsAfter", "Batch", "AppendEvents", "FinishProcesses", "ClaimNext"} {
			if made := calls[method] - before[method]; made > count/2 || calls["FinishProcesses"] == 0 {
				return fmt.Errorf("%d jobs made %d calls of %s; all calls: %v", count, made, method, calls)
			}
		}
		return nil
	})
}

func TestBatching_RejectedSubmissionDoesNotFailOthers(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	_, err := work.Submit(t.Context(), c, "email", "first", work.ID("job-0"))
	check(t, err)
	var submitters sync.WaitGroup
	for i := range 200 {
		submitters.Go(func() {
			id := fmt.Sprint("job-", i%50*i) // job-0 every fiftieth time
			job, err := work.Submit(t.Context(), c, "email", id, work.ID(id))
			if id == "job-0" && !errors.Is(err, registry.ErrAlreadyExists) || id != "job-0" && (err != nil || job.ID != id || string(job.Input) != `"`+id+`"`) {
				t.Errorf("submitting %s returned %+v, %v", id, job, err)
			}
		})
	}
	submitters.Wait()
}
