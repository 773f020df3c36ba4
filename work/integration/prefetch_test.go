package integration_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func submitBacklog(t *testing.T, c *client.Client, count int, opts ...work.Option) []work.Job {
	t.Helper()
	jobs, err := work.SubmitAll(t.Context(), c, slices.Repeat([]work.Submission{{Kind: "email", Options: opts}}, count))
	check(t, err)
	return jobs
}

// awaitLeased waits until exactly this many jobs are leased.
func awaitLeased(t *testing.T, c *client.Client, want uint64) {
	t.Helper()
	nodetest.Eventually(t, "the number of leases", func() error {
		counts, err := c.WorkCounts(t.Context())
		if err == nil && counts[0].Running != want {
			err = fmt.Errorf("%d jobs are leased, want %d", counts[0].Running, want)
		}
		return err
	})
}

// prefetchedJobs runs short jobs until the handlers get stuck, and returns how many others the worker had
// claimed by then. Those must be back in the queue while the handlers are stuck, as if never claimed.
func prefetchedJobs(t *testing.T, c *client.Client, concurrency int, jobOptions []work.Option, opts ...work.WorkerOption) (prefetched int) {
	jobs := submitBacklog(t, c, 80, jobOptions...)
	var ran sync.Map
	var started atomic.Int64
	stuck, proceed := make(chan struct{}, concurrency), make(chan struct{})
	_, stop := startWorker(t, c, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if _, again := ran.LoadOrStore(run.ID(), true); again || run.Attempt() != 1 {
			t.Errorf("%s runs in attempt %d, again: %v", run.ID(), run.Attempt(), again)
		}
		if n := int(started.Add(1)); n > 20 && n <= 20+concurrency {
			stuck <- struct{}{}
			select {
			case <-proceed:
			case <-ctx.Done():
			}
		}
		return nil, nil
	}, append(opts, work.WithConcurrency(concurrency))...)
	defer stop()
	for range concurrency {
		next(t, stuck, "a stuck handler")
	}
	awaitLeased(t, c, uint64(concurrency))
	for _, job := range jobs {
		record, err := c.GetProcess(t.Context(), job.ID)
		check(t, err)
		if _, ok := ran.Load(job.ID); !ok && record.FirstStarted != nil {
			prefetched++
		}
	}
	close(proceed)
	for _, job := range jobs {
		if runs := awaitState(t, c, job.ID, registry.StateCompleted).Runs; runs.Attempts != 1 || runs.Failures != 0 {
			t.Errorf("%s has the runs %+v", job.ID, runs)
		}
	}
	return prefetched
}

func TestPrefetch_ReleasesJobsWhileHandlersAreStuck(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	// On a busy machine, handlers can seem too slow to prefetch for.
	nodetest.Eventually(t, "prefetching", func() error {
		if prefetchedJobs(t, c, 2, nil) == 0 {
			return fmt.Errorf("no job was prefetched")
		}
		return nil
	})
}

func TestPrefetch_ExcludedJobs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		concurrency int
		job         []work.Option
		worker      []work.WorkerOption
	}{
		"with the option":  {concurrency: 2, worker: []work.WorkerOption{work.WithoutPrefetch()}},
		"with one slot":    {concurrency: 1},
		"with one attempt": {concurrency: 2, job: []work.Option{work.Attempts(1)}},
		"with a timeout":   {concurrency: 2, job: []work.Option{work.Timeout(time.Hour)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if n := prefetchedJobs(t, dial(t, nodetest.Start(t, 1, nil)), c.concurrency, c.job, c.worker...); n > 0 {
				t.Errorf("%d jobs were prefetched", n)
			}
		})
	}
}

func TestPrefetch_DrainCostsNoAttempt(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	jobs := submitBacklog(t, c, 400)
	const concurrency = 4
	var ran atomic.Int64
	var drains, attempts uint64
	for ; ran.Load() < int64(len(jobs)); drains++ {
		stopAt, reached := min(ran.Load()+50, int64(len(jobs))), make(chan struct{})
		_, stop := startWorker(t, c, func(context.Context, *work.Run, any) (any, error) {
			if ran.Add(1) == stopAt {
				close(reached)
			}
			time.Sleep(time.Millisecond) // the work of a short job
			return nil, nil
		}, work.WithConcurrency(concurrency), work.WithDrainTimeout(nodetest.Patience))
		next(t, reached, "the last job of a worker")
		stop()
		if counts, err := c.WorkCounts(t.Context()); err != nil || len(counts) > 0 && counts[0].Running > 0 {
			t.Fatalf("after a drain: %+v, %v", counts, err)
		}
	}
	for _, job := range jobs {
		runs := awaitState(t, c, job.ID, registry.StateCompleted).Runs
		attempts += runs.Attempts
		if runs.Failures != 0 {
			t.Errorf("%s has the runs %+v", job.ID, runs)
		}
	}
	// A job that got its slot at the moment of a drain is released too, and has used an attempt.
	if count := uint64(len(jobs)); uint64(ran.Load()) != count || attempts > count+drains*concurrency {
		t.Errorf("%d jobs ran %d times in %d attempts, with %d drains", count, ran.Load(), attempts, drains)
	}
}

func TestJournalBatch_RecordsEachStepInItsOwnJob(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 3, nil))
	jobs := submitBacklog(t, c, 100)
	var steps atomic.Int64
	startWorker(t, c, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		for i := range 3 {
			want := fmt.Sprint(run.ID(), i)
			got, err := work.Do(ctx, run, fmt.Sprint("step", i), func(context.Context) (string, error) { steps.Add(1); return want, nil })
			if err != nil {
				return nil, err
			}
			if got != want {
				t.Errorf("step %s returns %s", want, got)
			}
		}
		if run.Attempt() == 1 {
			return nil, work.Retry(0, fmt.Errorf("replay"))
		}
		return nil, nil
	}, work.WithConcurrency(50))
	for _, job := range jobs {
		awaitState(t, c, job.ID, registry.StateCompleted)
	}
	if steps.Load() != 300 {
		t.Errorf("%d steps ran, want 300", steps.Load())
	}
}

// The workers of the fault-injection runs have interceptors and slow handlers, so they neither share calls
// nor prefetch much.
func TestPrefetch_SurvivesLeaderAndWorkerLoss(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	const count, concurrency, extraLeases = 3000, 20, 400
	nodes := nodetest.Start(t, 3, nil)
	c, doomed := dial(t, nodes), dial(t, nodes)
	jobs := submitBacklog(t, c, count)
	var handled, effects atomic.Int64
	reached := make(chan struct{}, 2)
	handler := func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if n := handled.Add(1); n == count/3 || n == 2*count/3 {
			reached <- struct{}{}
		}
		return work.Do(ctx, run, "effect", func(context.Context) (int64, error) { return effects.Add(1), nil })
	}
	startWorker(t, c, handler, work.WithConcurrency(concurrency))
	startWorker(t, doomed, handler, work.WithConcurrency(concurrency), work.WithLeaseTTL(10*time.Second))
	next(t, reached, "a third of the jobs")
	nodes.Stop(nodes.AwaitLeader())
	next(t, reached, "two thirds of the jobs")
	doomed.Close() // it can release nothing, as after a crash

	results, failures := make(map[string]bool), uint64(0)
	for _, job := range jobs {
		record := awaitState(t, c, job.ID, registry.StateCompleted)
		events, err := c.EventsAfter(t.Context(), job.ID, 0, registry.PageRequest{})
		check(t, err)
		result := string(record.Status.AwaitOutput.Value)
		if len(events.Items) != 2 || !strings.Contains(string(events.Items[0].Payload), `"value":`+result) || results[result] {
			t.Errorf("%s has the result %s, and the events %+v", job.ID, result, events.Items)
		}
		results[result] = true
		failures += record.Runs.Failures
	}
	if repeated := effects.Load() - count; repeated > 2*concurrency || failures > 2*(concurrency+extraLeases) {
		t.Errorf("%d steps were repeated, and %d attempts failed", repeated, failures)
	}
}
