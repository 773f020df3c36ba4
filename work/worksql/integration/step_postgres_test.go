//go:build unix && slow

package integration_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"io"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// postgresJob can open further pools of its driver.
type postgresJob struct {
	*stepJob
	url     string
	connect func(url string) stepper
}

var postgresStepCases = map[string]func(postgresJob){
	"commit_response_is_lost":     stepLosesCommit(false),
	"commit_arrives_late":         stepLosesCommit(true),
	"stale_worker_without_row":    stepOfStaleWorker,
	"holder_is_paused":            stepOfPausedHolder(""),
	"holder_is_paused_in_a_query": stepOfPausedHolder("SELECT repeat('x', 1000) FROM generate_series(1, 200000)"),
	"serialization_failure":       stepMeetsSerializationFailure,
	"deadlock":                    stepMeetsDeadlock,
	"deadlock_of_step_once":       stepOnceMeetsDeadlock,
	"ignored_error":               stepIgnoresAbort,
	"immediate_constraints":       stepChecksAllConstraints,
	"tenant_settings":             stepChangesSettings,
	"missing_tables":              stepLacksTables,
}

// stepLosesCommit breaks the connection that sends the first COMMIT. If it is late, the server gets it only
// when the worker is already looking for the result.
func stepLosesCommit(late bool) func(postgresJob) {
	return func(j postgresJob) {
		var lost atomic.Bool
		j.do = j.connect(j.proxy(func(message []byte, worker, server net.Conn) bool {
			if !bytes.Contains(message, []byte("commit\x00")) || lost.Swap(true) {
				return false
			}
			worker.Close()
			for late && j.Context().Err() == nil && !j.waitsForRow() {
				time.Sleep(time.Millisecond)
			}
			server.Write(message)
			return true
		}))
		j.start(j.step(j.debit, work.StepAttempts(1)))
		j.completes("1")
		j.wrote(1, 1)
		if !lost.Load() {
			j.Error("the proxy has seen no commit")
		}
	}
}

func (j postgresJob) waitsForRow() (waits bool) {
	_ = j.db.QueryRow(`SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep'`).Scan(&waits) // the caller asks again
	return waits
}

// proxy returns a URL that leads through a proxy. intercept sees what the worker sends, and returns true if
// it has dealt with the connection.
func (j postgresJob) proxy(intercept func(message []byte, worker, server net.Conn) bool) string {
	target, err := url.Parse(j.url)
	mustSucceed(j.T, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(j.T, err)
	j.Cleanup(func() { listener.Close() })
	addr := target.Host
	forward := func(worker net.Conn) {
		defer worker.Close()
		server, err := net.Dial("tcp", addr)
		if err != nil {
			return
		}
		defer server.Close()
		go io.Copy(worker, server)
		// pgx sends this after an error, and it could hit the commit.
		cancelRequest := []byte{0x04, 0xd2, 0x16, 0x2e}
		for buffer := make([]byte, 1<<16); ; {
			n, err := worker.Read(buffer)
			if err != nil || n >= 8 && bytes.Equal(buffer[4:8], cancelRequest) || intercept(buffer[:n], worker, server) {
				return
			}
			server.Write(buffer[:n])
		}
	}
	go func() {
		for worker, err := listener.Accept(); err == nil; worker, err = listener.Accept() {
			go forward(worker)
		}
	}()
	target.Host = listener.Addr().String()
	return target.String()
}

// pausedWorker is the first worker of a job. It does not notice that it loses its lease.
type pausedWorker struct {
	runs    chan *work.Run
	resumed chan struct{}
	resume  func()
	// errs has the error of its step.
	errs chan error
}

// supersede starts a worker whose handler calls pause, and takes its lease when it does.
func (j postgresJob) supersede(handler func(ctx context.Context, run *work.Run, pause func()) (any, error)) *pausedWorker {
	p := &pausedWorker{runs: make(chan *work.Run, 1), resumed: make(chan struct{}), errs: make(chan error, 1)}
	p.resume = sync.OnceFunc(func() { close(p.resumed) })
	j.start(func(ctx context.Context, run *work.Run) (any, error) {
		// A paused process does not react to its context either.
		value, err := handler(context.WithoutCancel(ctx), run, sync.OnceFunc(func() {
			p.runs <- run
			<-p.resumed
		}))
		p.errs <- err
		return value, err
	})
	j.Cleanup(p.resume)
	lease := nextFrom(j.T, p.runs).Lease().Lease()
	mustSucceed(j.T, j.r.CompleteProcessLease(j.Context(), registry.ProcessLeaseCompletion{ProcessID: j.id, LeaseToken: lease.LeaseToken}))
	return p
}

func stepOfStaleWorker(j postgresJob) {
	c, err := client.Dial(nodetest.Start(j.T, 1, nil).Addrs(), client.WithRetryTimeout(nodetest.Patience))
	mustSucceed(j.T, err)
	j.Cleanup(func() { c.Close() })
	j.r = c
	handler := func(ctx context.Context, run *work.Run, pause func()) (any, error) {
		// This reads the journal, which has no result yet.
		if _, err := work.Do(ctx, run, "read", func(context.Context) (int, error) { return 1, nil }); err != nil {
			return nil, err
		}
		pause()
		return j.do(ctx, run, "debit", j.debit)
	}
	stale := j.supersede(handler)
	j.serve(func(ctx context.Context, run *work.Run) (any, error) { return handler(ctx, run, func() {}) })
	j.completes("1")
	_, err = j.db.Exec("DELETE FROM holdfast_steps WHERE job_id = $1", j.id)
	mustSucceed(j.T, err)
	stale.resume()
	if err := nextFrom(j.T, stale.errs); !errors.Is(err, client.ErrLeaseLost) {
		j.Errorf("the stale worker got %v", err)
	}
	j.wrote(1, 1)
}

// stepOfPausedHolder pauses a worker in its transaction, where it does not read the rows of a query, if any.
func stepOfPausedHolder(query string) func(postgresJob) {
	return func(j postgresJob) {
		// Only the successor is impatient, and its own transactions are retried if they are too slow.
		successor := j.connect(j.url + "&idle_in_transaction_session_timeout=250")
		holder := j.supersede(func(ctx context.Context, run *work.Run, pause func()) (any, error) {
			return j.do(ctx, run, "debit", j.debitAnd(func(ctx context.Context, tx anyTx) (_ any, err error) {
				if query != "" {
					err = tx.leaveUnread(ctx, query)
				}
				pause()
				return "holder", err
			}))
		})
		j.serve(func(ctx context.Context, run *work.Run) (any, error) {
			return successor(ctx, run, "debit", j.debitAnd(func(context.Context, anyTx) (any, error) { return "successor", nil }), work.StepAttempts(0))
		})
		j.completes("successor")
		holder.resume()
		if err := nextFrom(j.T, holder.errs); err == nil {
			j.Error("the step of the paused worker has succeeded")
		}
		j.wrote(1, j.calls.Load())
	}
}

func stepMeetsSerializationFailure(j postgresJob) {
	_, err := j.db.Exec("CREATE TABLE " + j.id + " AS SELECT 0 AS n")
	mustSucceed(j.T, err)
	increment := "UPDATE " + j.id + " SET n = n + 1 RETURNING n"
	j.start(j.step(j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) {
		if j.calls.Load() <= 2 {
			if _, err := j.db.ExecContext(ctx, increment); err != nil {
				return nil, err
			}
		}
		var n int
		err := tx.scan(ctx, increment, &n)
		return n, err
	}), worksql.Isolation(sql.LevelSerializable), work.StepAttempts(1)))
	j.completes("3")
	j.wrote(1, 3)
}

// deadlocksTwice returns a function whose first two calls fail.
func (j postgresJob) deadlocksTwice() stepFunc {
	return j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) {
		if j.calls.Load() > 2 {
			return "free", nil
		}
		return nil, tx.exec(ctx, `DO $$ BEGIN RAISE deadlock_detected; END $$`)
	})
}

func stepMeetsDeadlock(j postgresJob) {
	j.start(j.step(j.deadlocksTwice(), work.StepAttempts(1)))
	j.completes("free")
	j.wrote(1, 3)
}

func stepOnceMeetsDeadlock(j postgresJob) {
	j.start(j.step(j.deadlocksTwice(), work.StepOnce()))
	j.fails(work.FailureHandler, "40P01")
	j.wrote(0, 1)
}

func stepIgnoresAbort(j postgresJob) {
	j.start(j.step(j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) {
		_ = tx.exec(ctx, "INSERT INTO ledger VALUES (NULL)")
		return "ignored", nil
	}), work.StepAttempts(1)))
	j.fails(work.FailureHandler, "ignored an error that aborted its transaction")
	j.wrote(0, 1)
}

func stepChecksAllConstraints(j postgresJob) {
	stepEndsTransaction(sendAndFail("SET CONSTRAINTS ALL IMMEDIATE"), false)(j.stepJob)
}

// stepChangesSettings leaves a role and a search path that cannot reach the table. A deferred trigger checks
// that the commit still has them.
func stepChangesSettings(j postgresJob) {
	const becomeTenant = `DO $$ BEGIN
		CREATE TEMPORARY TABLE checked () ON COMMIT DROP;
		CREATE OR REPLACE FUNCTION is_tenant() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN ASSERT current_user = ''pg_monitor'' AND current_setting(''search_path'') = ''tenant''; RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER is_tenant AFTER INSERT ON checked INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION is_tenant();
		INSERT INTO checked DEFAULT VALUES;
		SET LOCAL search_path = tenant;
		SET LOCAL ROLE pg_monitor;
	END $$`
	j.start(j.step(j.debitAnd(func(ctx context.Context, tx anyTx) (any, error) {
		return "tenant", tx.exec(ctx, becomeTenant)
	}), work.StepAttempts(1)))
	j.completes("tenant")
	j.wrote(1, 1)
}

func stepLacksTables(j postgresJob) {
	j.do = j.connect(j.url + "&search_path=elsewhere")
	j.start(j.step(j.debit), work.Attempts(1))
	j.fails(work.FailureHandler, "holdfast outbox schema")
}
