//go:build unix && slow

package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// stepCases hold for every database and driver.
var stepCases = map[string]func(*stepJob){
	"commits":                       stepCommits,
	"error_rolls_back":              stepErrorRollsBack,
	"panic_rolls_back":              stepPanicRollsBack,
	"goexit_rolls_back":             stepGoexitRollsBack,
	"timeout_rolls_back":            stepTimeoutRollsBack,
	"given_up":                      stepIsGivenUp,
	"crash_after_commit":            stepCrashesAfterCommit,
	"crash_then_signal":             stepCrashesBeforeSignal,
	"parallel_steps":                stepsCommitInParallel,
	"crash_then_timeout":            stepCrashesBeforeTimeout,
	"crash_of_step_once":            stepOnceCrashes,
	"crash_then_exhausted_budget":   stepCrashesBeforeExhaustedBudget,
	"continue_gets_the_result":      stepContinues(registry.Continuation{}, "1", 1),
	"continue_from_runs_again":      stepContinues(registry.Continuation{From: "first"}, "2", 2),
	"restart_runs_again":            stepContinues(registry.Continuation{Restart: true}, "2", 2),
	"reused_job_id_runs_again":      stepReusesJobID,
	"inner_step":                    stepIgnoresInnerCall,
	"function_commits":              stepEndsTransaction(func(_ context.Context, tx anyTx) error { return tx.commit() }, true),
	"function_rolls_back":           stepEndsTransaction(func(_ context.Context, tx anyTx) error { return tx.rollback() }, false),
	"function_sends_commit":         stepEndsTransaction(func(ctx context.Context, tx anyTx) error { return tx.exec(ctx, "COMMIT") }, true),
	"function_sends_rollback":       stepEndsTransaction(func(ctx context.Context, tx anyTx) error { return tx.exec(ctx, "ROLLBACK") }, false),
	"function_commits_and_fails":    stepEndsTransaction(sendAndFail("COMMIT"), true),
	"function_rolls_back_and_fails": stepEndsTransaction(sendAndFail("ROLLBACK"), false),
	"function_uses_savepoint":       stepUsesSavepoint,
	"commit_is_rejected":            stepCommitIsRejected,
	"result_is_no_json":             stepReturnsUnstorable(math.NaN(), "unsupported value"),
	"result_is_too_large":           stepReturnsUnstorable(strings.Repeat("x", registry.MaxJSONBytes-10), "under 1 MiB"),
	"result_is_rejected_by_journal": stepReturnsUnstorable(registry.JSON("1e999"), "payload"),
	"result_would_change":           stepReturnsUnstorable("\xff", "not valid UTF-8"),
	"unknown_isolation_level":       stepHasUnknownIsolation,
}

var errDeclinedDebit = errors.New("declined")

func TestDo_SQLite(t *testing.T) {
	for name, test := range stepCases {
		t.Run(name, func(t *testing.T) { test(newSQLiteJob(t)) })
	}
}

func TestDo_Postgres(t *testing.T) {
	server := pgtest.Start(t, "fsync=off")
	url := postgresLedger(t, server)
	db := server.Open(url)
	for driver, open := range postgresSteppers {
		t.Run(driver, func(t *testing.T) {
			for name, test := range stepCases {
				t.Run(name, func(t *testing.T) { test(newStepJob(t, db, open(t, url))) })
			}
			for name, test := range workflowCases {
				t.Run("workflow/"+name, func(t *testing.T) { test(newStepJob(t, db, open(t, url)).asWorkflow()) })
			}
			connect := func(url string) stepper { return open(t, url) }
			for _, name := range []string{"commit_response_is_lost", "commit_arrives_late", "serialization_failure", "deadlock"} {
				t.Run("workflow/"+name, func(t *testing.T) {
					postgresStepCases[name](postgresJob{newStepJob(t, db, connect(url)).asWorkflow(), url, connect})
				})
			}
			for name, test := range postgresStepCases {
				t.Run(name, func(t *testing.T) {
					test(postgresJob{newStepJob(t, db, connect(url)), url, connect})
				})
			}
		})
	}
	t.Run("pgbouncer", func(t *testing.T) {
		pooled := server.Pooled(t, url) + "&default_query_exec_mode=exec"
		for driver, open := range postgresSteppers {
			for _, name := range []string{"error_rolls_back", "crash_after_commit", "crash_then_signal"} {
				t.Run(driver+"/"+name, func(t *testing.T) { stepCases[name](newStepJob(t, db, open(t, pooled))) })
			}
		}
	})
}

func stepCommits(j *stepJob) {
	var key string
	j.start(j.step(j.debitAnd(func(ctx context.Context, _ anyTx) (any, error) {
		key = work.IdempotencyKey(ctx)
		return "<é\x00'$1>", nil
	})))
	j.completes("<é\x00'$1>")
	j.wrote(1, 1)
	var jobID, path, result string
	mustSucceed(j.T, j.db.QueryRow("SELECT job_id, path, result FROM holdfast_steps WHERE key = '"+key+"'").Scan(&jobID, &path, &result))
	if jobID != j.id || path != "debit" || result != `"<é\u0000'$1>"` {
		j.Errorf("the row has %q, %q and %s", jobID, path, result)
	}
}

func stepErrorRollsBack(j *stepJob) {
	j.start(j.step(j.debitAnd(func(context.Context, anyTx) (any, error) { return nil, errDeclinedDebit }), work.StepAttempts(2)))
	j.fails(work.FailureHandler, "declined")
	j.wrote(0, 2)
}

func stepPanicRollsBack(j *stepJob) {
	j.start(j.step(j.debitAnd(func(context.Context, anyTx) (any, error) { panic("oops") }), work.StepAttempts(2)))
	j.fails(work.FailurePanic, "oops")
	j.wrote(0, 2)
}

func stepGoexitRollsBack(j *stepJob) {
	j.start(j.step(j.debitAnd(func(_ context.Context, _ anyTx) (any, error) {
		if j.calls.Load() == 1 {
			runtime.Goexit()
		}
		return "second", nil
	})))
	j.completes("second")
	j.wrote(1, 2)
}

func stepTimeoutRollsBack(j *stepJob) {
	late := j.debitAnd(func(ctx context.Context, _ anyTx) (any, error) {
		<-ctx.Done()
		return "too late", nil
	})
	j.start(func(ctx context.Context, run *work.Run) (any, error) {
		// A dialer may notice the deadline before the context does.
		if _, err := j.do(ctx, run, "connect", func(context.Context, anyTx) (any, error) { return nil, nil }); err != nil {
			return nil, err
		}
		return j.do(ctx, run, "debit", late, work.StepAttempts(1), work.StepTimeout(50*time.Millisecond))
	})
	j.fails(work.FailureStepTimeout, "timed out")
	j.wrote(0, j.calls.Load()) // on a busy machine, the time is up before the call
}

// survivesCrash runs a handler whose step "debit" commits without being recorded, and has to return its
// result in the second attempt.
func (j *stepJob) survivesCrash(handler stepHandler, opts ...work.Option) {
	j.Helper()
	j.crashAfterCommit(func() {})
	j.start(func(ctx context.Context, run *work.Run) (any, error) {
		value, err := handler(ctx, run)
		if run.Attempt() == 1 && err == nil {
			j.Error("the first attempt has recorded the step")
		}
		return value, err
	}, opts...)
	j.completes("1")
	j.wrote(1, 1)
}

func stepCrashesAfterCommit(j *stepJob) { j.survivesCrash(j.step(j.debit)) }

func stepOnceCrashes(j *stepJob) { j.survivesCrash(j.step(j.debit, work.StepOnce())) }

func stepCrashesBeforeExhaustedBudget(j *stepJob) {
	units := work.Units{"tokens": 10}
	j.survivesCrash(j.step(j.debit, work.StepEstimate(units)), work.Budget(units))
}

func stepCrashesBeforeTimeout(j *stepJob) {
	j.survivesCrash(func(ctx context.Context, run *work.Run) (any, error) {
		if run.Attempt() > 1 {
			return j.do(ctx, run, "debit", j.debit, work.StepAttempts(1), work.StepTimeout(-1))
		}
		return j.do(ctx, run, "debit", j.debit)
	})
}

// stepContinues continues a job that has failed between the commit and the record.
func stepContinues(how registry.Continuation, result string, rows int64) func(*stepJob) {
	return func(j *stepJob) {
		j.crashAfterCommit(func() {})
		j.start(func(ctx context.Context, run *work.Run) (any, error) {
			if _, err := work.Do(ctx, run, "first", func(context.Context) (any, error) { return nil, nil }); err != nil {
				return nil, err
			}
			if run.Attempt() > 1 && len(run.Process().PastLives) == 0 {
				return nil, work.Fail("down", nil)
			}
			return j.do(ctx, run, "debit", j.debit)
		})
		j.fails("down", "")
		j.resume(how)
		j.completes(result)
		j.wrote(rows, rows)
	}
}

func stepReusesJobID(j *stepJob) {
	j.start(j.step(j.debit))
	j.completes("1")
	nodetest.Eventually(j.T, "the job is deleted", func() error {
		report, err := j.r.PruneTerminalProcesses(j.Context(), uint64(time.Now().Add(time.Hour).UnixMilli()))
		if err == nil && report.PrunedProcesses == 0 {
			return errors.New("nothing was pruned")
		}
		return err
	})
	j.submit()
	j.completes("2")
	j.wrote(2, 2)
}

func stepIgnoresInnerCall(j *stepJob) {
	j.start(func(ctx context.Context, run *work.Run) (any, error) {
		return j.do(ctx, run, "debit", j.debitAnd(func(ctx context.Context, _ anyTx) (any, error) {
			_, _ = j.do(ctx, run, "inner", j.debit)
			return "ignored", nil
		}))
	})
	j.fails(work.FailureInvalidStep, "is inside a step")
	j.wrote(0, 1)
}

func stepEndsTransaction(end func(context.Context, anyTx) error, commits bool) func(*stepJob) {
	return func(j *stepJob) {
		j.start(j.step(j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) { return "ended", end(ctx, tx) })))
		j.fails(work.FailureInvalidStep, "has ended its transaction")
		if !commits || !j.sqlite { // PostgreSQL rejects a commit without a result
			j.wrote(0, 1)
			return
		}
		j.resume(registry.Continuation{})
		j.fails(work.FailureInvalidStep, "has ended its transaction")
		j.wrote(1, 1)
	}
}

func sendAndFail(statement string) func(context.Context, anyTx) error {
	return func(ctx context.Context, tx anyTx) error {
		return errors.Join(tx.exec(ctx, statement), errDeclinedDebit)
	}
}

func stepUsesSavepoint(j *stepJob) {
	j.start(j.step(j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) {
		err := tx.exec(ctx, "SAVEPOINT try")
		_ = tx.exec(ctx, "INSERT INTO ledger VALUES (NULL)")
		return "recovered", errors.Join(err, tx.exec(ctx, "ROLLBACK TO try"))
	})))
	j.completes("recovered")
	j.wrote(1, 1)
}

func stepCommitIsRejected(j *stepJob) {
	_, err := j.db.Exec("CREATE TABLE " + j.id + " (id integer PRIMARY KEY, parent integer REFERENCES " + j.id + " DEFERRABLE INITIALLY DEFERRED)")
	mustSucceed(j.T, err)
	j.start(j.step(j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) {
		return "orphan", tx.exec(ctx, "INSERT INTO "+j.id+" VALUES (1, 2)")
	}), work.StepAttempts(2)))
	j.fails(work.FailureHandler, "commit the step's transaction")
	j.wrote(0, 2)
}

func stepReturnsUnstorable(value any, text string) func(*stepJob) {
	return func(j *stepJob) {
		j.start(j.step(j.debitAnd(func(context.Context, anyTx) (any, error) { return value, nil })))
		j.fails(work.FailureOutput, text)
		j.wrote(0, 1)
	}
}

func stepHasUnknownIsolation(j *stepJob) {
	j.start(j.step(j.debit, worksql.Isolation(sql.LevelLinearizable)))
	j.fails(work.FailureInvalidStep, "isolation level")
	j.wrote(0, 0)
}
