//go:build slow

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
	"github.com/holdfast-registry/holdfast/embedded/embeddedtest"
	"github.com/holdfast-registry/holdfast/internal/app/deploycheck"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func returning(text string) textHandler {
	return func(context.Context, *work.Run, string) (string, error) { return text, nil }
}

func startWorkflowNode(t *testing.T) *client.Client {
	store := t.TempDir()
	nodes := nodetest.Start(t, 1, func(config *node.Config) { config.ValueStore = store })
	return dial(t, nodes)
}

// The lease is so long that polling cannot find the request.
func TestWorkflow_WatchesForCancellationAfterItsWrites(t *testing.T) {
	t.Parallel()
	c := startWorkflowNode(t)
	stalled := make(chan struct{}, 1)
	handler := func(ctx context.Context, run *work.Run, _ string) (string, error) {
		if _, err := echoStep(ctx, run, "quick", ""); err != nil {
			return "", err
		}
		return work.Do(ctx, run, "stall", func(ctx context.Context) (string, error) {
			stalled <- struct{}{}
			<-ctx.Done()
			return "", ctx.Err()
		})
	}
	keepRunning(t, workflowWorker(t, c, "job", handler, work.WithLeaseTTL(time.Hour)))
	job, err := work.Submit(t.Context(), c, "job", "")
	check(t, err)
	next(t, stalled, "the second step")
	check(t, work.Cancel(t.Context(), c, job.ID, "not needed"))
	awaitState(t, c, job.ID, registry.StateCancelled)
}

func TestKeepInMemory_ReplaysAfterAnElection(t *testing.T) {
	t.Parallel()
	cluster := embeddedtest.Start(t)
	c := cluster.Client()
	var starts atomic.Int32
	settled := make(chan work.Settled, 100)
	w := work.NewWorker(c, work.WithLogger(nodetest.Logger(t)), work.WithObserver(func(s work.Settled) { settled <- s }))
	work.HandleWorkflow(w, "chat", func(ctx context.Context, run *work.Run, _ string) (string, error) {
		starts.Add(1)
		for turn := 0; ; turn++ {
			if last, err := work.OnSignal[bool](work.Scope(ctx, fmt.Sprint(turn)), run, "last").Await(ctx); last || err != nil {
				return fmt.Sprint(turn), err
			}
		}
	}, work.KeepInMemory())
	keepRunning(t, w)
	submit(t, c, "chat", "")
	next(t, settled, "the first attempt")
	for range 10 {
		check(t, work.Signal(t.Context(), c, "chat", "last", false))
		next(t, settled, "a turn")
	}
	before := starts.Load()
	cluster.StopLeader()
	check(t, work.Signal(t.Context(), c, "chat", "last", true))
	expectText(t, c, "chat", "10")
	if before > 5 || starts.Load() == before { // a stall may cause further elections
		t.Errorf("the workflow has started %d times before the election, and %d times in all", before, starts.Load())
	}
}

func TestWorkflow_OnANode(t *testing.T) {
	t.Parallel()
	c := startWorkflowNode(t)
	t.Run("both sorts", func(t *testing.T) {
		w := workflowWorker(t, c, "both", returning("workflow"))
		work.Handle(w, "both", returning("plain"))
		work.HandleWorkflow(w, "only", returning("workflow"))
		keepRunning(t, w)
		submit(t, c, "both", "")
		submit(t, c, "both", "", work.ID("once"), work.Once())
		submit(t, c, "only", "", work.Once())
		expectText(t, c, "both", "workflow")
		expectText(t, c, "once", "plain")
		if output := awaitState(t, c, "only", registry.StateFailed).Status.AwaitOutput; output.Code != work.FailureInvalidStep {
			t.Errorf("got %+v", output)
		}
	})
	t.Run("schedule", func(t *testing.T) {
		ran := make(chan work.Settled, 100)
		w := workflowWorker(t, c, "tick", returning("tock"), work.WithObserver(func(s work.Settled) { ran <- s }))
		work.Schedule(w, "tick", "@every 1s", "tick", "")
		keepRunning(t, w)
		expectText(t, c, next(t, ran, "a scheduled job").JobID, "tock")
	})
	t.Run("backlog with prefetching", func(t *testing.T) {
		const jobs = 100
		for i := range jobs {
			submit(t, c, "short", fmt.Sprint(i), work.ID(fmt.Sprint("short-", i)))
		}
		keepRunning(t, workflowWorker(t, c, "short", func(ctx context.Context, run *work.Run, in string) (string, error) {
			return echoStep(ctx, run, "echo", in)
		}, work.WithConcurrency(2)))
		for i := range jobs {
			expectText(t, c, fmt.Sprint("short-", i), fmt.Sprint(i))
		}
	})
	t.Run("cleanup without a policy, through middleware", func(t *testing.T) {
		type tenantKey struct{}
		seen := make(chan any, 10)
		middleware := func(ctx context.Context, _ *work.Run, next func(context.Context) error) error {
			err := next(context.WithValue(ctx, tenantKey{}, "acme"))
			seen <- err
			return err
		}
		submit(t, c, "hotel", "")
		keepRunning(t, workflowWorker(t, c, "hotel", func(ctx context.Context, run *work.Run, _ string) (string, error) {
			_, _ = work.OnSignal[bool](ctx, run, "proceed").Await(ctx)
			return work.Do(context.WithoutCancel(ctx), run, "undo", func(ctx context.Context) (string, error) {
				seen <- ctx.Value(tenantKey{})
				return "", nil
			})
		}, work.WithMiddleware(middleware), work.WithSweepInterval(10*time.Millisecond)))
		awaitSignalWait(t, c, "hotel")
		check(t, work.Cancel(t.Context(), c, "hotel", "ill"))
		awaitState(t, c, "hotel", registry.StateCancelled)
		for _, want := range []any{work.ErrWaiting, "acme", work.ErrCancelRequested} {
			if got := next(t, seen, fmt.Sprint(want)); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		}
	})
	t.Run("shutdown", func(t *testing.T) {
		began := make(chan bool, 1)
		var undone atomic.Bool
		fn := func(ctx context.Context, run *work.Run, _ string) (text string, err error) {
			defer func() {
				if text == "" {
					_, _ = work.Do(context.WithoutCancel(ctx), run, "undo", func(context.Context) (bool, error) { return undone.Swap(true), nil })
				}
			}()
			return work.Do(ctx, run, "slow", func(ctx context.Context) (string, error) {
				if run.Attempt() == 1 {
					began <- true
					<-ctx.Done()
				}
				return "done", ctx.Err()
			})
		}
		submit(t, c, "deploy", "")
		stop := keepRunning(t, workflowWorker(t, c, "deploy", fn))
		next(t, began, "the step")
		stop()
		keepRunning(t, workflowWorker(t, c, "deploy", fn))
		expectText(t, c, "deploy", "done")
		if undone.Load() {
			t.Error("the shutdown has started a cleanup")
		}
	})
}

func TestWorkflow_LargeValuesAndDeployCheck(t *testing.T) {
	c := startWorkflowNode(t)
	large := strings.Repeat("x", registry.MaxJSONBytes)
	submit(t, c, "relay", large)
	stop := keepRunning(t, workflowWorker(t, c, "relay", relay("copy")))
	awaitSignalWait(t, c, "relay")
	stop()
	read := func(ctx context.Context) (*journal.History, error) {
		ctx = registry.WithLargeValues(ctx)
		job, jobErr := c.GetProcess(ctx, "relay")
		events, eventsErr := c.EventsAfter(ctx, "relay", 0, registry.PageRequest{})
		children, err := c.ListProcesses(ctx, registry.ProcessListFilter{CausedBy: "relay", Status: registry.StatusAny}, registry.PageRequest{})
		return &journal.History{Record: job, Events: events.Items, Children: children.Items}, errors.Join(jobErr, eventsErr, err)
	}
	for step, want := range map[string]deploycheck.Verdict{"copy": deploycheck.OK, "renamed": deploycheck.Diverges} {
		t.Run(step, func(t *testing.T) {
			var worker sync.WaitGroup
			t.Cleanup(worker.Wait)
			report, err := deploycheck.Run(t.Context(), deploycheck.Options{
				Kinds: []string{"relay"}, Jobs: []deploycheck.Job{{ID: "relay", Kind: "relay", Read: read}}, ReadValue: c.ReadValue,
				StartTimeout: nodetest.Patience, JobTimeout: nodetest.Patience, Progress: func() {},
				Attach: func(url string) {
					t.Setenv(rules.CheckVariable, url)
					worker.Go(func() { _ = workflowWorker(t, c, "relay", relay(step)).Run(t.Context()) }) // until the endpoint closes
				},
			})
			if err != nil || report.Counts[want] != 1 {
				t.Errorf("got %+v, %v, want %s", report, err, want)
			}
		})
	}
	keepRunning(t, workflowWorker(t, c, "relay", relay("copy")))
	check(t, work.Signal(t.Context(), c, "relay", "proceed", true))
	expectText(t, c, "relay", large+"!!")
}

// TestWorkflow_FullState has more waiting jobs than fit. No step may run twice, and no attempt may fail.
func TestWorkflow_FullState(t *testing.T) {
	t.Parallel()
	f := newFullCluster(t)
	keepRunning(t, workflowWorker(t, f.c, "email", func(ctx context.Context, run *work.Run, _ string) (string, error) {
		draftErr := f.step(ctx, run, "draft", 2)
		_, signalErr := work.OnSignal[bool](ctx, run, "proceed").Await(ctx)
		return "", errors.Join(draftErr, signalErr, f.step(ctx, run, "send", 1))
	}, work.WithConcurrency(4), work.WithLeaseTTL(time.Minute), work.WithLogger(slog.New(slog.NewTextHandler(f, nil)))))
	next(t, f.waiting, "a worker that waits for room")
	signaled := make(map[string]bool)
	f.drain(func(job registry.ProcessRecord) {
		if job.Runs.Parked != nil && !signaled[job.ID] {
			signaled[job.ID] = work.Signal(t.Context(), f.c, job.ID, "proceed", true) == nil
		}
	})
}

// TestWorkflow_VacatesItsSlot blocks the only slot, until a job that is retried gets it.
func TestWorkflow_VacatesItsSlot(t *testing.T) {
	t.Parallel()
	text := strings.Repeat("x", testQuota/25)
	for name, fill := range map[string]textHandler{
		"result": func(ctx context.Context, run *work.Run, name string) (string, error) {
			return echoStep(ctx, run, name, text)
		},
		"progress": func(ctx context.Context, run *work.Run, name string) (string, error) {
			return work.Do(ctx, run, name, func(context.Context) (string, error) {
				for {
					if err := run.Progress(text); err != nil {
						return "", err
					}
				}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := nodetest.Start(t, 1, func(config *node.Config) { config.Limits.StateBytes = testQuota })
			c := dial(t, nodes)
			var filling atomic.Bool
			w := workflowWorker(t, c, "fill", func(ctx context.Context, run *work.Run, _ string) (_ string, err error) {
				filling.Store(true)
				for i := 0; err == nil; i++ {
					_, err = fill(ctx, run, fmt.Sprint(i))
				}
				return "", err
			}, work.WithConcurrency(1), work.WithMaxHung(1))
			ran := make(chan bool, 1)
			work.Handle(w, "other", func(ctx context.Context, run *work.Run, _ any) (string, error) {
				if _, err := echoStep(ctx, run, "begin", ""); err != nil || !filling.Load() {
					return "", work.Retry(100*time.Millisecond, errors.New("too early"))
				}
				ran <- true
				return "", nil
			})
			submit(t, c, "other", "")
			submit(t, c, "fill", "")
			keepRunning(t, w)
			next(t, ran, "the other job")
			if job, err := c.GetProcess(t.Context(), "fill"); job.Runs.Attempts != 1 || job.Runs.Failures > 0 {
				t.Errorf("got %+v, %v", job.Runs, err)
			}
		})
	}
}

func TestWorkflow_YieldsInAStoreOutage(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "values")
	check(t, os.Mkdir(dir, 0o700))
	nodes := nodetest.Start(t, 1, func(config *node.Config) { config.ValueStore = dir })
	c := dial(t, nodes)
	check(t, os.Rename(dir, dir+".away"))
	check(t, os.WriteFile(dir, nil, 0o600))
	w := workflowWorker(t, c, "parent", func(ctx context.Context, run *work.Run, _ string) (string, error) {
		return work.Spawn[string](ctx, run, "child", "other", strings.Repeat("x", registry.MaxJSONBytes)).Await(ctx)
	}, work.WithConcurrency(1))
	work.Handle(w, "other", returning("done"))
	submit(t, c, "parent", "")
	submit(t, c, "other", "")
	keepRunning(t, w)
	expectText(t, c, "other", "done")
	check(t, os.Remove(dir))
	check(t, os.Rename(dir+".away", dir))
	expectText(t, c, "parent", "done")
}
