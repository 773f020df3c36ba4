//go:build slow

//lint:file-ignore SA1019 Released applications use the deprecated calls, so the tests cover them too.

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const testQuota = 1 << 20

// fullCluster is a node whose state a backlog of "email" jobs has filled.
type fullCluster struct {
	*testing.T
	c    *client.Client
	jobs []string
	// waiting is closed when a worker first logs that it waits for room.
	waiting chan struct{}
	// runs counts the calls of each step, by job and name.
	runs sync.Map
}

func newFullCluster(t *testing.T) *fullCluster {
	nodes := nodetest.Start(t, 1, func(config *node.Config) { config.Limits.StateBytes = testQuota })
	f := &fullCluster{T: t, c: dial(t, nodes), waiting: make(chan struct{})}
	for {
		job, err := work.Submit(t.Context(), f.c, "email", strings.Repeat("x", testQuota/40))
		if errors.Is(err, registry.ErrQuotaExceeded) {
			return f
		}
		check(t, err)
		f.jobs = append(f.jobs, job.ID)
	}
}

func (f *fullCluster) status() registry.NodeStatus {
	status, err := f.c.ClusterStatus(f.Context())
	if err != nil {
		return registry.NodeStatus{}
	}
	return status.Members[0].NodeStatus
}

// step runs a step whose result takes a percentage of the quota.
func (f *fullCluster) step(ctx context.Context, run *work.Run, name string, percent int) error {
	_, err := work.Do(ctx, run, name, func(context.Context) (string, error) {
		if _, again := f.runs.LoadOrStore(run.ID()+"/"+name, true); again {
			f.Errorf("step %s of %s ran again", name, run.ID())
		}
		return strings.Repeat("x", testQuota*percent/100), run.Progress(name)
	})
	return err
}

// Write receives the worker's log.
func (f *fullCluster) Write(line []byte) (int, error) {
	select {
	case <-f.waiting:
	default:
		if strings.Contains(string(line), "cluster state is full") {
			close(f.waiting)
		}
	}
	return f.Output().Write(line)
}

func (f *fullCluster) start(slots int, handler func(context.Context, *work.Run, any) (any, error)) (stop func()) {
	_, stop = startWorker(f.T, f.c, handler, work.WithConcurrency(slots), work.WithLeaseTTL(time.Minute), work.WithLogger(slog.New(slog.NewTextHandler(f, nil))))
	return stop
}

// drain deletes the jobs as they finish, and checks that each succeeds without a failed attempt.
// tend is called for each unfinished job.
func (f *fullCluster) drain(tend func(registry.ProcessRecord)) {
	var peak uint64
	nodetest.Eventually(f, "the cluster has drained", func() error {
		peak = max(peak, f.status().StateBytes)
		page, err := f.c.ListProcesses(f.Context(), registry.ProcessListFilter{Status: registry.StatusAny}, registry.PageRequest{})
		if err != nil {
			return err
		}
		for _, job := range page.Items {
			if job.Runs.Failures > 0 || job.Status.State.Terminal() && job.Status.State != registry.StateCompleted {
				f.Fatalf("%s is %s after %d failures: %+v", job.ID, job.Status.State, job.Runs.Failures, job.Runs.LastFailure)
			}
			tend(job)
		}
		_, err = f.c.PruneProcesses(f.Context(), 1<<62, registry.ProcessListFilter{Status: registry.StatusCompleted})
		if len(page.Items) > 0 {
			return errors.Join(err, fmt.Errorf("%d jobs are left", len(page.Items)))
		}
		return nil
	})
	if peak > testQuota*160/100 { // the last write that is accepted may cross the ceiling
		f.Errorf("the state grew to %d%% of its quota", peak*100/testQuota)
	}
}

// TestStateQuota_FullBacklogDrains starts more jobs than the headroom can hold together.
func TestStateQuota_FullBacklogDrains(t *testing.T) {
	f := newFullCluster(t)
	var running atomic.Int32
	all := make(chan struct{})
	f.start(30, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if running.Add(1) == 30 {
			close(all)
		}
		<-all
		return strings.Repeat("x", testQuota/200), errors.Join(f.step(ctx, run, "one", 1), f.step(ctx, run, "two", 1))
	})
	next(t, f.waiting, "a worker that waits for room")
	f.drain(func(registry.ProcessRecord) {})
}

// TestStateQuota_WaitingJobsCanResume lets a backlog start and wait for approval until no more fits.
func TestStateQuota_WaitingJobsCanResume(t *testing.T) {
	f := newFullCluster(t)
	var running atomic.Int32
	f.start(4, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if run.Attempt() == 1 {
			if low := f.status().StateBytes > testQuota*135/100; running.Add(1) > 1 && low {
				t.Errorf("%s started beside another fresh job", run.ID())
			}
			defer running.Add(-1)
		}
		if err := f.step(ctx, run, "draft", 2); err != nil {
			return nil, err
		}
		if _, err := work.OnSignal[bool](ctx, run, "approve").Await(ctx); err != nil {
			return nil, err
		}
		return nil, f.step(ctx, run, "send", 1)
	})
	next(t, f.waiting, "a worker that waits for room")
	f.drain(func(job registry.ProcessRecord) {
		if job.Runs.Parked != nil {
			// A sender tries again later if the state is full.
			_ = work.Signal(t.Context(), f.c, job.ID, "approve", true)
		}
	})
}

// TestStateQuota_BlockedJobCanBeStopped has a handler that writes until the headroom is gone.
func TestStateQuota_BlockedJobCanBeStopped(t *testing.T) {
	for _, how := range []string{"cancel", "shutdown"} {
		t.Run(how, func(t *testing.T) {
			f := newFullCluster(t)
			stop := f.start(1, func(ctx context.Context, run *work.Run, _ any) (any, error) {
				for i := 0; ; i++ {
					if err := f.step(ctx, run, fmt.Sprint(i), 4); err != nil {
						return nil, err
					}
				}
			})
			next(t, f.waiting, "a worker that waits for room")
			if how == "cancel" {
				check(t, work.Cancel(t.Context(), f.c, f.jobs[0], "it takes too much memory"))
				awaitState(t, f.c, f.jobs[0], registry.StateCancelled)
			}
			stop()
			record, err := f.c.GetProcess(t.Context(), f.jobs[0])
			check(t, err)
			if record.Runs.Failures > 0 || len(record.Runs.PastLeases) != 1 {
				t.Errorf("the lease was not released without a failure: %+v", record.Runs)
			}
		})
	}
}

// TestStateQuota_ParentRunsItsChildren needs the children to overtake the backlog.
func TestStateQuota_ParentRunsItsChildren(t *testing.T) {
	f := newFullCluster(t)
	f.start(2, func(ctx context.Context, run *work.Run, input any) (any, error) {
		if input == nil {
			return nil, f.step(ctx, run, "child", 0)
		}
		if err := f.step(ctx, run, "plan", 2); err != nil {
			return nil, err
		}
		child, err := work.Do(ctx, run, "submit", func(ctx context.Context) (string, error) {
			job, err := work.Submit(ctx, f.c, "email", nil, work.ID(run.ID()+"-child"), work.CausedBy(run.ID()))
			return job.ID, err
		})
		if err != nil {
			return nil, err
		}
		return work.AwaitChild[any](ctx, run, child)
	})
	// Nothing is deleted, and the whole backlog would not fit.
	for _, id := range f.jobs[:12] {
		awaitState(t, f.c, id, registry.StateCompleted)
	}
}

// TestStoreOutage_BoundsResultsAndDelaysNoOtherKind has more results than fit into a worker's budget.
func TestStoreOutage_BoundsResultsAndDelaysNoOtherKind(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "values")
	check(t, os.Mkdir(dir, 0o700))
	c := dial(t, nodetest.Start(t, 1, func(config *node.Config) { config.ValueStore = dir }))
	for i := range 2 {
		submit(t, c, "email", strings.Repeat("d", registry.MaxJSONBytes+1), work.ID(fmt.Sprint("large-", i)))
	}
	check(t, os.Rename(dir, dir+".away"))
	check(t, os.WriteFile(dir, nil, 0o600))
	for i := range 10 {
		submit(t, c, "render", nil, work.ID(fmt.Sprint("render-", i)))
	}
	submit(t, c, "email", nil)

	var results atomic.Int64
	w := work.NewWorker(c, work.WithConcurrency(2), work.WithLeaseTTL(time.Minute), work.WithDrainTimeout(0), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "email", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
	work.Handle(w, "render", func(context.Context, *work.Run, any) (string, error) {
		results.Add(1)
		return strings.Repeat("x", 11<<20), nil
	})
	go w.Run(t.Context())
	awaitState(t, c, "email", registry.StateCompleted)
	if results.Load() > 6 {
		t.Errorf("the worker holds %d results, want 2 within its budget and at most 2 for each slot", results.Load())
	}
}
