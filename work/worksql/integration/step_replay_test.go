//go:build unix && slow

package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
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
	for name, versions := range map[string][]work.HandlerOption{"lenient": nil, "strict": {work.HandlerVersion(1)}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				j := newSQLiteJob(t)
				j.versions = versions
				test(j)
			})
		})
	}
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

func TestDo_CleanupSeesAnUnrecordedCommit(t *testing.T) {
	for depth := range 3 {
		t.Run(fmt.Sprint("depth_", depth), func(t *testing.T) {
			onFakeClock(t, func(j *stepJob) {
				seen := make(chan string, 1)
				j.crashAfterCommit(func() {
					if err := work.Cancel(j.Context(), j.r, j.id, ""); err != nil {
						j.Error(err)
					}
				})
				handler := j.step(j.debit)
				for range depth {
					inner := handler
					handler = func(ctx context.Context, run *work.Run) (any, error) {
						return work.Do(ctx, run, "outer", func(ctx context.Context) (any, error) { return inner(ctx, run) })
					}
				}
				j.start(func(ctx context.Context, run *work.Run) (any, error) {
					value, err := handler(ctx, run)
					if run.Attempt() > 1 {
						seen <- fmt.Sprintf("%v %v %v", value, err, ctx.Err())
					}
					return nil, errors.Join(err, ctx.Err())
				}, work.CleanupTimeout(time.Minute))
				if got := nextFrom(j.T, seen); got != "1 <nil> context canceled" {
					j.Errorf("the cleanup got %s", got)
				}
				j.recorded("[result]")
				j.wrote(1, 1)
			})
		})
	}
}

// Covers G22.
func TestDo_InterruptedBackoffFindsAnEarlierCommit(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.survivesCrash(func(ctx context.Context, run *work.Run) (any, error) {
			if run.Attempt() == 1 {
				return j.do(ctx, run, "debit", j.debit)
			}
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			// The run times out before it gets to the row.
			return orCode(j.do(ctx, run, "debit", j.debit, work.StepTimeout(-1), work.StepBackoff(4*time.Second, 4*time.Second)))
		})
		j.recorded("[retry result]")
	})
}

func TestDo_HeldCallFindsAnEarlierCommit(t *testing.T) {
	onFakeClock(t, func(j *stepJob) {
		j.survivesCrash(func(ctx context.Context, run *work.Run) (any, error) {
			// A strict replay holds the SQL step until this call, which then comes after its deadline.
			first := func() { _, _ = work.Do(ctx, run, "first", func(context.Context) (any, error) { return nil, nil }) }
			if run.Attempt() == 1 {
				first()
			} else {
				var late sync.WaitGroup
				defer late.Wait()
				late.Go(func() {
					time.Sleep(2 * time.Second)
					first()
				})
			}
			limited, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return orCode(j.do(limited, run, "debit", j.debit))
		})
	})
}

func TestDo_RecordsNothingWhileTheDatabaseIsDown(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"failure": time.Hour, "interruption": 0} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(j *stepJob) {
				down := newSQLiteJob(j.T)
				down.db.Close()
				began := time.Now()
				j.survivesCrash(func(ctx context.Context, run *work.Run) (any, error) {
					if run.Attempt() != 2 {
						return j.do(ctx, run, "debit", j.debit)
					}
					ctx, cancel := context.WithTimeout(ctx, timeout)
					defer cancel()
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
			errs := make(chan error)
			for i := range 4 {
				go func() {
					_, err := j.do(ctx, run, fmt.Sprint("debit ", i), slow, work.StepAttempts(1))
					errs <- err
				}()
			}
			return "done", errors.Join(<-errs, <-errs, <-errs, <-errs)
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
				j.fails(work.FailureInvalidStep, "runs in a transaction")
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
		"missing_tables": {sqlStepper(empty), "database_unavailable", "holdfast outbox schema"},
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

// transfer is a handler with a SQL step at the top level, and one inside another step.
func (j *stepJob) transfer(w *work.Worker) {
	work.HandleWith(w, j.id, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if _, err := j.do(ctx, run, "debit", j.debit); err != nil {
			return nil, err
		}
		return work.Do(ctx, run, "outer", func(ctx context.Context) (any, error) {
			return j.do(ctx, run, "credit", j.debit, work.StepOnce())
		})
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
	for name, repeated := range map[string]string{"debit": "[]", "renamed": "[renamed]"} {
		report := worktest.Replay(t, history, func(w *work.Worker) {
			work.Handle(w, j.id, func(ctx context.Context, run *work.Run, _ any) (any, error) {
				return j.do(ctx, run, name, j.debit)
			})
		})
		if fmt.Sprint(report.Repeated) != repeated || report.Returned != nil {
			t.Errorf("the report for %q is %+v", name, report)
		}
	}
}
