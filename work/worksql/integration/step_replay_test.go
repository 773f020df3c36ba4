//go:build unix && slow

package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// These tests are about the worker, so they use SQLite and the fake clock.

func onFakeClock(t *testing.T, test func(j *stepJob)) {
	synctest.Test(t, func(t *testing.T) { test(newSQLiteJob(t)) })
}

// recorded checks the kinds of the entries of the step "debit".
func (j *stepJob) recorded(want string) {
	j.Helper()
	var kinds []journal.Kind
	for _, event := range j.events() {
		if entry := journal.Parse(&event); entry != nil && entry.Path.Name() == "debit" {
			kinds = append(kinds, entry.Kind)
		}
	}
	if got := fmt.Sprint(kinds); got != want {
		j.Errorf("the step has the entries %s, want %s", got, want)
	}
}

func (j *stepJob) cancel() {
	if err := work.Cancel(j.Context(), j.r, j.id, "not needed"); err != nil {
		j.Error(err)
	}
}

// In each case, the step has its row exactly if its result is recorded, and the cleanup knows of that result.
func TestDo_CancellationAroundTheCommit(t *testing.T) {
	// The worker has seen the cancellation when this returns.
	cancelAndWait := func(j *stepJob) {
		j.cancel()
		time.Sleep(3 * time.Second)
	}
	for name, test := range map[string]struct {
		// arrange returns the step's function.
		arrange          func(j *stepJob) stepFunc
		commits, crashes bool
	}{
		"before_commit": {arrange: func(j *stepJob) stepFunc {
			return j.debitAnd(func(context.Context, anyTx) (any, error) { cancelAndWait(j); return 1, nil })
		}},
		"before_commit_and_crash": {crashes: true, arrange: func(j *stepJob) stepFunc {
			j.crashAfterCommit(func() {})
			return j.debitAnd(func(context.Context, anyTx) (any, error) { cancelAndWait(j); return 1, nil })
		}},
		"after_commit": {commits: true, arrange: func(j *stepJob) stepFunc {
			j.hook = func(ctx context.Context, _ *work.Run, _ string) (context.Context, func(work.Outcome, string, error)) {
				return ctx, func(work.Outcome, string, error) { cancelAndWait(j) }
			}
			return j.debit
		}},
		"after_commit_and_crash": {commits: true, crashes: true, arrange: func(j *stepJob) stepFunc {
			j.crashAfterCommit(j.cancel)
			return j.debit
		}},
	} {
		for _, inBranch := range []bool{false, true} {
			for _, cleanup := range []time.Duration{0, time.Minute} {
				t.Run(fmt.Sprintf("%s/branch=%v/cleanup=%v", name, inBranch, cleanup), func(t *testing.T) {
					onFakeClock(t, func(j *stepJob) {
						var options []work.Option
						if cleanup > 0 {
							options = append(options, work.CleanupTimeout(cleanup))
						}
						debit := j.step(test.arrange(j))
						var refunds atomic.Int64
						j.start(func(ctx context.Context, run *work.Run) (_ any, err error) {
							lasting := context.WithoutCancel(ctx)
							if inBranch {
								_, err = work.Go(ctx, run, func(ctx context.Context) (any, error) { return debit(ctx, run) }).Await(lasting)
							} else {
								_, err = debit(ctx, run)
							}
							if err != nil {
								return nil, err
							}
							_, err = work.OnSignal[any](ctx, run, "never").Await(ctx)
							_, _ = work.Do(lasting, run, "refund", func(context.Context) (int64, error) { return refunds.Add(1), nil })
							return nil, err
						}, options...)
						j.fails("", "not needed")
						if !test.commits {
							j.wrote(0, 1)
						} else {
							j.wrote(1, 1)
						}
						// Without a cleanup timeout, no attempt follows the crash of a canceled job.
						isKnown := test.commits && (cleanup > 0 || !test.crashes)
						if isKnown {
							j.recorded("[result]")
						}
						if refunded := refunds.Load() == 1; refunded != isKnown {
							j.Errorf("%d refunds", refunds.Load())
						}
					})
				})
			}
		}
	}
}

func TestDo_ContinueFindsTheCommitOfACanceledJob(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.crashAfterCommit(j.cancel)
		j.start(j.step(j.debit))
		j.fails("", "not needed")
		j.resume(registry.Continuation{})
		j.completes("1")
		j.wrote(1, 1)
	})
}

// The cancellation comes during the handler's own code, before the replay has reached the step.
func TestDo_CleanupSeesACommitThatTheReplayHasYetToReach(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.crashAfterCommit(func() {})
		seen := make(chan string, 1)
		j.start(func(ctx context.Context, run *work.Run) (any, error) {
			if run.Attempt() == 1 {
				return j.do(ctx, run, "debit", j.debit)
			}
			j.cancel()
			time.Sleep(3 * time.Second)
			value, err := j.do(ctx, run, "debit", j.debit)
			seen <- fmt.Sprintf("%v %v", value, err)
			_, err = work.OnSignal[any](ctx, run, "never").Await(ctx)
			return nil, err
		}, work.CleanupTimeout(time.Minute))
		if got := nextFrom(j.T, seen); got != "1 <nil>" {
			j.Errorf("the cleanup got %s", got)
		}
		j.fails("", "not needed")
		j.recorded("[result]")
		j.wrote(1, 1)
	})
}

// Covers G22.
func TestDo_ElapsedTimeoutFindsAnEarlierCommit(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.survivesCrash(func(ctx context.Context, run *work.Run) (any, error) {
			ctx, cancel := work.WithTimeout(ctx, run, "limit", time.Second)
			defer cancel()
			if run.Attempt() > 1 {
				time.Sleep(2 * time.Second)
			}
			return orCode(j.do(ctx, run, "debit", j.debit))
		})
		j.recorded("[result]")
	})
}

func TestDo_RecordsNothingWhileTheDatabaseIsDown(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"failure": time.Hour, "interruption": time.Second} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(j *stepJob) {
				down := newSQLiteJob(j.T)
				down.db.Close()
				began := time.Now()
				j.survivesCrash(func(ctx context.Context, run *work.Run) (any, error) {
					ctx, cancel := work.WithTimeout(ctx, run, "limit", timeout)
					defer cancel()
					if run.Attempt() != 2 {
						return j.do(ctx, run, "debit", j.debit)
					}
					_, _ = down.do(ctx, run, "debit", j.debit, work.StepAttempts(1))
					return "fell back", nil
				})
				j.recorded("[result]")
				if took := time.Since(began); took < 45*time.Second || took > 50*time.Second {
					j.Errorf("the job took %v", took)
				}
			})
		})
	}
}

// leaderless has no leader for reads until a time.
type leaderless struct {
	*memory.Registry
	until time.Time
}

func (r leaderless) CheckFence(ctx context.Context, id string, token uint64) (registry.FenceStatus, error) {
	if time.Now().Before(r.until) {
		return registry.FenceStatus{}, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "no leader")
	}
	return r.Registry.CheckFence(ctx, id, token)
}

func TestDo_WaitsForTheClusterOutsideTheTransaction(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.r = leaderless{memory.New(), time.Now().Add(20 * time.Second)}
		j.start(j.step(j.debit, work.StepOnce()), work.Attempts(1))
		time.Sleep(3 * time.Second)
		j.wrote(0, 0) // which needs the only connection
		j.completes("1")
		j.wrote(1, 1)
	})
}

func TestDo_StepOnceWithoutACommitHasAnUnknownOutcome(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.crashAfterCommit(func() {})
		j.start(j.step(j.debitAnd(func(context.Context, anyTx) (any, error) { return nil, errDeclinedDebit }), work.StepOnce()))
		j.fails(registry.FailureOutcomeUnknown, "")
		j.wrote(0, 1)
	})
}

func TestDo_KeepsTheHintsOfAnotherSDK(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.crashAfterCommit(func() {
			if _, err := j.db.Exec(`UPDATE holdfast_steps SET hints = '{"type":"int"}'`); err != nil {
				j.Error(err)
			}
		})
		j.start(j.step(j.debit))
		j.completes("1")
		for _, event := range j.events() {
			if entry := journal.Parse(&event); entry != nil && entry.Kind == journal.KindResult && string(entry.Hints) != `{"type":"int"}` {
				j.Errorf("the hints are %s", entry.Hints)
			}
		}
	})
}

func TestDo_RepeatsAConflictTwentyTimes(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.start(j.step(j.debitAnd(func(context.Context, anyTx) (any, error) {
			return nil, errors.New("database is locked")
		}), work.StepAttempts(1)))
		j.fails(work.FailureHandler, "locked")
		j.wrote(0, 20)
	})
}

func TestDo_ConcurrentStepsShareABusySQLite(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.db.SetMaxOpenConns(4)
		slow := j.debitAnd(func(context.Context, anyTx) (any, error) {
			time.Sleep(time.Millisecond)
			return nil, nil
		})
		j.start(func(ctx context.Context, run *work.Run) (any, error) {
			_, err := work.Map(ctx, run, "all", []int{1, 2, 3, 4}, 4, func(ctx context.Context, _ int) (any, error) {
				return j.do(ctx, run, "debit", slow, work.StepAttempts(1))
			})
			return "done", err
		})
		j.completes("done")
		j.wrote(4, j.calls.Load())
	})
}

func TestDo_RejectsWaitsAndSpawnsInside(t *testing.T) {
	for name, call := range map[string]func(context.Context, *work.Run) error{
		"timer": func(ctx context.Context, run *work.Run) error {
			_, err := work.Timer(ctx, run, "nap", time.Minute).Await(ctx)
			return err
		},
		"spawn": func(ctx context.Context, run *work.Run) error {
			work.Spawn[any](ctx, run, "child", "child", nil)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(j *stepJob) {
				j.start(func(ctx context.Context, run *work.Run) (any, error) {
					return j.do(ctx, run, "debit", j.debitAnd(func(ctx context.Context, _ anyTx) (any, error) { return nil, call(ctx, run) }))
				})
				j.fails(work.FailureInvalidStep, "is inside a step")
				j.wrote(0, 1)
			})
		})
	}
}

func TestDo_InvalidArguments(t *testing.T) {
	nothing := func(context.Context, anyTx) (any, error) { return nil, nil }
	empty := openForSteps(t, "sqlite", filepath.Join(t.TempDir(), "empty.db"))
	for name, test := range map[string]struct {
		do         stepper
		code, text string
	}{
		"nil_db":         {sqlStepper(nil), work.FailureInvalidStep, "is nil"},
		"nil_pool":       {pgxStepper(nil), work.FailureInvalidStep, "is nil"},
		"missing_tables": {sqlStepper(empty), work.FailureHandler, "holdfast outbox schema"},
		"nil_function": {func(ctx context.Context, run *work.Run, name string, _ stepFunc, _ ...work.StepOption) (any, error) {
			return worksql.Do[any](ctx, run, name, empty, nil)
		}, work.FailureInvalidStep, "fn"},
	} {
		t.Run(name, func(t *testing.T) {
			j := newStepJob(t, nil, test.do)
			j.start(j.step(nothing), work.Attempts(1))
			j.fails(test.code, test.text)
		})
	}
}

// transfer is a handler with a SQL step at the top level, and one in a scope.
func (j *stepJob) transfer(w *work.Worker) {
	work.HandleWith(w, j.id, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if _, err := j.do(ctx, run, "debit", j.debit); err != nil {
			return nil, err
		}
		return j.do(work.Scope(ctx, "payee"), run, "credit", j.debit, work.StepOnce())
	}, work.HandlerVersion(1))
}

// Covers G22.
func TestDo_WithKills(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		db := openForSteps(t, "sqlite", filepath.Join(t.TempDir(), "app.db"), outbox.SQLite.Schema(), ledgerSchema)
		j := &stepJob{T: t, id: "transfer", r: r, db: db, do: sqlStepper(db)}
		start(func(w *work.Worker, _ work.Registry) { j.transfer(w) })
		j.submit()
		// StepOnce does not start again after its permit was stored.
		if _, err := j.await(); err != nil && j.calls.Load() == 1 {
			j.fails(registry.FailureOutcomeUnknown, "")
			j.wrote(1, 1)
			return
		}
		j.completes("2")
		j.wrote(2, 2)
	})
}

func TestDo_DryRunLeavesTheDatabaseAlone(t *testing.T) {
	j := newSQLiteJob(t)
	j.start(j.step(j.debit))
	j.completes("1")
	record, err := j.r.GetProcess(t.Context(), j.id)
	mustSucceed(t, err)
	history, err := json.Marshal(journal.History{Record: record, Events: j.events()})
	mustSucceed(t, err)
	j.do = sqlStepper(nil)
	for name, fits := range map[string]bool{"debit": true, "renamed": false} {
		report := worktest.Replay(t, history, func(w *work.Worker) {
			work.Handle(w, j.id, func(ctx context.Context, run *work.Run, _ any) (any, error) {
				return j.do(ctx, run, name, j.debit)
			})
		})
		if (report.Returned == nil) != fits || !fits && !strings.Contains(report.Err().Error(), "found step 'renamed'") {
			t.Errorf("the report for %q is %+v", name, report)
		}
	}
}
