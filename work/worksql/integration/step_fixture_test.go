//go:build unix && slow

// These tests of package worksql need a real node. They have a directory of their own, because
// `go mod tidy` in a user's module loads the tests of every package that it imports.
package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "modernc.org/sqlite"

	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

const ledgerSchema = `CREATE TABLE ledger (job text NOT NULL)`

// anyTx lets one function run in the transactions of both APIs.
type anyTx struct {
	exec             func(ctx context.Context, statement string) error
	scan             func(ctx context.Context, query string, dest any) error
	leaveUnread      func(ctx context.Context, query string) error
	commit, rollback func() error
}

type stepFunc = func(ctx context.Context, tx anyTx) (any, error)

// stepper is Do or DoPgx with its pool.
type stepper func(ctx context.Context, run *work.Run, name string, fn stepFunc, opts ...work.StepOption) (any, error)

func sqlStepper(db *sql.DB) stepper {
	return func(ctx context.Context, run *work.Run, name string, fn stepFunc, opts ...work.StepOption) (any, error) {
		return worksql.Do(ctx, run, name, db, func(ctx context.Context, tx *sql.Tx) (any, error) {
			return fn(ctx, anyTx{
				exec:        func(ctx context.Context, s string) error { _, err := tx.ExecContext(ctx, s); return err },
				scan:        func(ctx context.Context, q string, dest any) error { return tx.QueryRowContext(ctx, q).Scan(dest) },
				leaveUnread: func(ctx context.Context, q string) error { _, err := tx.QueryContext(ctx, q); return err },
				commit:      tx.Commit,
				rollback:    tx.Rollback,
			})
		}, opts...)
	}
}

func pgxStepper(pool *pgxpool.Pool) stepper {
	return func(ctx context.Context, run *work.Run, name string, fn stepFunc, opts ...work.StepOption) (any, error) {
		return worksql.DoPgx(ctx, run, name, pool, func(ctx context.Context, tx pgx.Tx) (any, error) {
			return fn(ctx, anyTx{
				exec:        func(ctx context.Context, s string) error { _, err := tx.Exec(ctx, s); return err },
				scan:        func(ctx context.Context, q string, dest any) error { return tx.QueryRow(ctx, q).Scan(dest) },
				leaveUnread: func(ctx context.Context, q string) error { _, err := tx.Query(ctx, q); return err },
				commit:      func() error { return tx.Commit(ctx) },
				rollback:    func() error { return tx.Rollback(ctx) },
			})
		}, opts...)
	}
}

// postgresSteppers open pools of one connection, so that a step which needs a second one hangs.
var postgresSteppers = map[string]func(t *testing.T, url string) stepper{
	"database_sql": func(t *testing.T, url string) stepper {
		db := openForSteps(t, "pgx", url)
		db.SetMaxOpenConns(1)
		return sqlStepper(db)
	},
	"pgx": func(t *testing.T, url string) stepper {
		pool, err := pgxpool.New(context.Background(), url+"&pool_max_conns=1")
		mustSucceed(t, err)
		t.Cleanup(pool.Close)
		return pgxStepper(pool)
	},
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openForSteps(t *testing.T, driver, source string, statements ...string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	mustSucceed(t, err)
	t.Cleanup(func() { db.Close() })
	for _, statement := range statements {
		_, err := db.Exec(statement)
		mustSucceed(t, err)
	}
	return db
}

// postgresLedger returns the URL of a new database with the tables.
func postgresLedger(t *testing.T, server *pgtest.Server) string {
	url := server.Database("")
	openForSteps(t, "pgx", url, outbox.Postgres.Schema(), ledgerSchema).Close()
	return url
}

// stepJob is one job, whose ID is also its kind. Its steps write to the table ledger.
type stepJob struct {
	*testing.T
	id string
	r  work.Registry
	// db is for the test's own statements, and do for steps.
	db *sql.DB
	do stepper
	// calls counts the calls of debit.
	calls atomic.Int64
	// beforeCrash is called once, after the next run of the step "debit" and before its entry is
	// recorded. The attempt then loses its lease.
	beforeCrash atomic.Pointer[func()]
	sqlite      bool
	workflow    bool
	// hook observes the steps, and is crashHook by default.
	hook func(context.Context, *work.Run, string) (context.Context, func(work.Outcome, string, error))
}

var stepJobs atomic.Int64

func newStepJob(t *testing.T, db *sql.DB, do stepper) *stepJob {
	j := &stepJob{T: t, id: fmt.Sprint("job", stepJobs.Add(1)), r: memory.New(), db: db, do: do}
	j.hook = j.crashHook
	return j
}

func newSQLiteJob(t *testing.T) *stepJob {
	source := "file:" + filepath.Join(t.TempDir(), "app.db") + "?_pragma=synchronous(off)&_pragma=foreign_keys(on)"
	db := openForSteps(t, "sqlite", source, outbox.SQLite.Schema(), ledgerSchema)
	db.SetMaxOpenConns(1)
	j := newStepJob(t, db, sqlStepper(db))
	j.sqlite = true
	return j
}

// debit writes a row, and returns the number of the call.
func (j *stepJob) debit(ctx context.Context, tx anyTx) (any, error) {
	return j.calls.Add(1), tx.exec(ctx, "INSERT INTO ledger VALUES ('"+j.id+"')")
}

// debitAnd returns a step's function that calls then after it has written a row.
func (j *stepJob) debitAnd(then stepFunc) stepFunc {
	return func(ctx context.Context, tx anyTx) (any, error) {
		if _, err := j.debit(ctx, tx); err != nil {
			return nil, err
		}
		return then(ctx, tx)
	}
}

type stepHandler = func(ctx context.Context, run *work.Run) (any, error)

// step returns a handler that consists of the step "debit".
func (j *stepJob) step(fn stepFunc, opts ...work.StepOption) stepHandler {
	return func(ctx context.Context, run *work.Run) (any, error) { return j.do(ctx, run, "debit", fn, opts...) }
}

func (j *stepJob) crashAfterCommit(before func()) { j.beforeCrash.Store(&before) }

func (j *stepJob) crashHook(ctx context.Context, run *work.Run, name string) (context.Context, func(work.Outcome, string, error)) {
	if !strings.HasSuffix(name, "debit") {
		return ctx, nil
	}
	return ctx, func(work.Outcome, string, error) {
		if before := j.beforeCrash.Swap(nil); before != nil {
			(*before)()
			if err := run.Lease().Release(j.Context()); err != nil {
				j.Error(err)
			}
		}
	}
}

// serve runs a worker until the test ends. Its lease is not renewed during a test.
func (j *stepJob) serve(handler stepHandler) {
	logger := slog.New(slog.NewTextHandler(j.Output(), nil))
	w := work.NewWorker(j.r, work.WithLogger(logger), work.WithConcurrency(1), work.WithoutPrefetch(), work.WithLeaseTTL(10*time.Minute))
	handle := work.HandleWith[any, any]
	if j.workflow {
		handle = work.HandleWorkflow[any, any]
	}
	handle(w, j.id, func(ctx context.Context, run *work.Run, _ any) (any, error) { return handler(ctx, run) })
	var running sync.WaitGroup
	running.Go(func() {
		if err := w.Run(work.ContextWithHooks(j.Context(), work.Hooks{Step: j.hook})); err != nil {
			j.Error(err)
		}
	})
	j.Cleanup(running.Wait)
}

func (j *stepJob) submit(opts ...work.Option) {
	j.Helper()
	defaults := []work.Option{work.ID(j.id), work.Backoff(time.Millisecond, time.Millisecond)}
	_, err := work.Submit(j.Context(), j.r, j.id, nil, append(defaults, opts...)...)
	mustSucceed(j.T, err)
}

func (j *stepJob) start(handler stepHandler, opts ...work.Option) {
	j.Helper()
	j.submit(opts...)
	j.serve(handler)
}

func (j *stepJob) await() (any, error) {
	ctx, cancel := context.WithTimeout(j.Context(), 2*nodetest.Patience)
	defer cancel()
	return work.Await[any](ctx, j.r, j.id)
}

func (j *stepJob) completes(want string) {
	j.Helper()
	if got, err := j.await(); err != nil || fmt.Sprint(got) != want {
		j.Fatalf("the job finished with %v, %v, want %s", got, err, want)
	}
}

func (j *stepJob) fails(code, text string) {
	j.Helper()
	got, err := j.await()
	if failure, ok := errors.AsType[*work.Failure](err); !ok || failure.Code != code || !strings.Contains(failure.Error(), text) {
		j.Fatalf("the job finished with %.100v, %v, want the code %q and the text %q", got, err, code, text)
	}
}

// wrote checks how many rows were committed, and how often debit was called.
func (j *stepJob) wrote(rows, calls int64) {
	j.Helper()
	var got int64
	mustSucceed(j.T, j.db.QueryRow("SELECT count(*) FROM ledger WHERE job = '"+j.id+"'").Scan(&got))
	if got != rows || j.calls.Load() != calls {
		j.Errorf("%d rows from %d calls, want %d from %d", got, j.calls.Load(), rows, calls)
	}
}

func (j *stepJob) resume(how registry.Continuation) {
	j.Helper()
	_, err := j.r.(registry.Lives).ContinueProcess(j.Context(), j.id, how)
	mustSucceed(j.T, err)
}

func (j *stepJob) events() []registry.ProcessEvent {
	j.Helper()
	events, err := registry.Collect(j.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return j.r.EventsAfter(ctx, j.id, 0, page)
	})
	mustSucceed(j.T, err)
	return events
}

func nextFrom[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case value := <-c:
		return value
	case <-time.After(nodetest.Patience):
		t.Fatal("timed out")
		panic("unreachable")
	}
}

// orCode returns the code of a step's error as its result, like a handler that falls back.
func orCode(value any, err error) (any, error) {
	if failed, ok := errors.AsType[*work.StepError](err); ok {
		return failed.Code, nil
	}
	return value, err
}
