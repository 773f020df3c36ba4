//go:build unix && slow

package integration_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// A SQL step of a workflow has its row exactly if the workflow gets its result. Spec 17.6.
var workflowCases = map[string]func(*stepJob){
	"commits":                     stepCommits,
	"error_rolls_back":            stepErrorRollsBack,
	"panic_rolls_back":            stepPanicRollsBack,
	"goexit_rolls_back":           stepGoexitRollsBack,
	"timeout_rolls_back":          stepTimeoutRollsBack,
	"commit_is_rejected":          stepCommitIsRejected,
	"inner_step":                  stepIgnoresInnerCall,
	"crash_after_commit":          stepCrashesAfterCommit,
	"crash_of_step_once":          stepOnceCrashes,
	"crash_then_exhausted_budget": stepCrashesBeforeExhaustedBudget,
	"continue_gets_the_result":    stepCases["continue_gets_the_result"],
	"continue_from_runs_again":    stepCases["continue_from_runs_again"],
	"restart_runs_again":          stepCases["restart_runs_again"],
	"rerun_gets_the_result":       workflowRerunsCommittedStep,
	"parallel_steps":              stepsCommitInParallel,
	"given_up":                    stepIsGivenUp,
	"crash_then_signal":           stepCrashesBeforeSignal,
	"crash_then_cancellation":     workflowCrashesBeforeCancellation,
}

func (j *stepJob) asWorkflow() *stepJob {
	j.workflow = true
	return j
}

func TestWorkflow_SQLite(t *testing.T) {
	for name, test := range workflowCases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(newSQLiteJob(t).asWorkflow()) })
		})
	}
}

func stepsCommitInParallel(j *stepJob) {
	j.start(func(ctx context.Context, run *work.Run) (any, error) {
		results, err := work.Map(ctx, run, "all", []int{1, 2, 3}, 3, func(ctx context.Context, _ int) (any, error) {
			return j.do(ctx, run, "debit", j.debit)
		})
		return len(results), err
	})
	j.completes("3")
	j.wrote(3, 3)
}

func workflowRerunsCommittedStep(j *stepJob) {
	j.start(func(ctx context.Context, run *work.Run) (any, error) {
		_, payErr := work.Do(ctx, run, "pay", func(context.Context) (any, error) {
			if len(run.Process().PastLives) == 0 {
				return nil, work.Fail("down", nil)
			}
			return nil, nil
		})
		booked, err := j.do(ctx, run, "debit", j.debit)
		if payErr != nil {
			return nil, work.Fail("partial", nil)
		}
		return booked, err
	})
	j.fails("partial", "")

	how := registry.Continuation{Rerun: &registry.Rerun{Names: []string{"pay", "debit"}}}
	// A relay may delete the row at any time from now on, so the operator must vouch for it.
	_, err := j.r.(registry.Outboxes).AcquireOutbox(j.Context(), registry.OutboxClaim{Name: "app", DatabaseID: "db", Holder: "relay", TTLMs: 10_000})
	mustSucceed(j.T, err)
	if _, err := j.r.(registry.Lives).ContinueProcess(j.Context(), j.id, how); err == nil || !strings.Contains(err.Error(), "commit again") {
		j.Fatalf("got %v, want a rejection", err)
	}
	how.Force = true
	j.resume(how)
	j.completes("1")
	j.wrote(1, 1)
}

// untilStopped returns a handler that gives up its step at the signal "stop".
func (j *stepJob) untilStopped(fn stepFunc) stepHandler {
	return func(ctx context.Context, run *work.Run) (any, error) {
		stoppable, stop := context.WithCancel(ctx)
		debit := work.Go(stoppable, run, func(ctx context.Context) (any, error) { return j.do(ctx, run, "debit", fn) })
		_, err := work.OnSignal[any](ctx, run, "stop").Await(ctx)
		stop()
		if err != nil {
			return nil, err
		}
		return orGivenUp(debit.Await(ctx))
	}
}

func orGivenUp(value any, err error) (any, error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return "given up", nil
	}
	return value, err
}

func (j *stepJob) signalStop() {
	if err := work.Signal(j.Context(), j.r, j.id, "stop", true); err != nil {
		j.Error(err)
	}
}

func stepIsGivenUp(j *stepJob) {
	j.start(j.untilStopped(j.debitAnd(func(ctx context.Context, _ anyTx) (any, error) {
		j.signalStop()
		<-ctx.Done()
		return "too late", nil
	})))
	j.completes("given up")
	j.wrote(0, 1)
	j.recorded("[interrupted]")
}

func stepCrashesBeforeSignal(j *stepJob) {
	j.crashAfterCommit(j.signalStop)
	j.start(j.untilStopped(j.debit))
	j.completes("1")
	j.wrote(1, 1)
}

func workflowCrashesBeforeCancellation(j *stepJob) {
	j.crashAfterCommit(j.cancel)
	j.start(j.untilStopped(j.debit))
	j.fails("", "not needed")
	j.recorded("[result]")
	j.wrote(1, 1)
}

// slowResult takes two seconds from the commit of a step to the report of its result.
func slowResult(ctx context.Context, _ *work.Run, _ string) (context.Context, func(work.Outcome, string, error)) {
	return ctx, func(work.Outcome, string, error) { time.Sleep(2 * time.Second) }
}

func TestDo_TimeoutAroundTheCommit(t *testing.T) {
	// The timeout fires a second after the step has begun.
	timed := func(j *stepJob, takes time.Duration) stepHandler {
		return func(ctx context.Context, run *work.Run) (any, error) {
			ctx, cancel := work.WithTimeout(ctx, run, "limit", time.Second)
			defer cancel()
			return orGivenUp(j.do(ctx, run, "debit", j.debitAnd(func(context.Context, anyTx) (any, error) {
				time.Sleep(takes)
				return "booked", nil
			})))
		}
	}
	for name, test := range map[string]func(*stepJob){
		"before_commit": func(j *stepJob) {
			j.start(timed(j, 2*time.Second))
			j.completes("given up")
			j.wrote(0, 1)
		},
		"after_commit": func(j *stepJob) {
			j.hook = slowResult
			j.start(timed(j, 0))
			j.completes("booked")
			j.wrote(1, 1)
		},
		"after_commit_and_crash": func(j *stepJob) {
			j.crashAfterCommit(func() { time.Sleep(2 * time.Second) })
			j.start(timed(j, 0))
			j.completes("booked")
			j.wrote(1, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Run("plain", func(t *testing.T) { onFakeClock(t, test) })
			t.Run("workflow", func(t *testing.T) { onFakeClock(t, func(j *stepJob) { test(j.asWorkflow()) }) })
		})
	}
}

func TestWorkflow_AfterARestore(t *testing.T) {
	j := newSQLiteJob(t).asWorkflow()
	for _, cluster := range []string{"lost", "restored"} {
		j.book(namedCluster{memory.New(), cluster}, "a", "b")
		j.completes("1")
	}
	j.book(namedCluster{memory.New(), "restored"}, "a", "another message")
	j.fails(work.FailureStepChanged, "before the cluster was restored")
	j.wrote(1, 1)
}
