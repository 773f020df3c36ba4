package worksql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"os"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// Tx is a [*sql.Tx], or a type that wraps one. Commit is never called: it tells a transaction from a [*sql.DB].
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	Commit() error
}

// Submit is like [work.Submit], but the job is submitted if and only if tx commits. It needs no connection to
// the cluster. It returns the job's ID, which the cluster knows a few milliseconds after the commit: see [Await].
// Delays and timeouts count from then.
//
// Rows with the same job ID or the same serial, unique or debounce key take effect in the order in which one
// transaction writes them, and after those that had committed before.
//
// Errors: [registry.ErrInvalidArgument] and [registry.ErrTooLarge], before anything is written, and those of tx.
func Submit(ctx context.Context, tx Tx, kind string, input any, opts ...work.Option) (id string, err error) {
	job, err := work.Submit(ctx, writerOf(tx), kind, input, opts...)
	return job.ID, err
}

// SubmitPgx is [Submit] for pgx.
func SubmitPgx(ctx context.Context, tx pgx.Tx, kind string, input any, opts ...work.Option) (id string, err error) {
	job, err := work.Submit(ctx, writerOfPgx(tx), kind, input, opts...)
	return job.ID, err
}

// Signal is like [work.Signal], but the signal is sent if and only if tx commits. If the job was merged into
// another by its unique or debounce key, that one gets the signal. If the job is unknown or has finished by then,
// the row is set aside in the table holdfast_outbox_rejected.
func Signal(ctx context.Context, tx Tx, id, name string, value any) error {
	return work.Signal(ctx, writerOf(tx), id, name, value)
}

// SignalPgx is [Signal] for pgx.
func SignalPgx(ctx context.Context, tx pgx.Tx, id, name string, value any) error {
	return work.Signal(ctx, writerOfPgx(tx), id, name, value)
}

// rowWriter is a [jobs.Outbox], which package work calls instead of any method of the registry.
type rowWriter struct {
	registry.Registry
	// missing is the error for a nil transaction.
	missing error
	exec    func(ctx context.Context, statement string, args ...any) error
}

func writerOf(tx Tx) *rowWriter {
	return &rowWriter{missing: rules.ValidatePresent("tx", tx), exec: func(ctx context.Context, statement string, args ...any) error {
		_, err := tx.ExecContext(ctx, statement, args...)
		return err
	}}
}

func writerOfPgx(tx pgx.Tx) *rowWriter {
	return &rowWriter{missing: rules.ValidatePresent("tx", tx), exec: func(ctx context.Context, statement string, args ...any) error {
		_, err := tx.Exec(ctx, statement, args...)
		return err
	}}
}

func (w *rowWriter) WriteJob(ctx context.Context, job registry.ProcessRegistration) error {
	input, kind := job.Input.Metadata, job.Identity.Kind
	if err := cmp.Or(w.missing, jobs.Validate(job), rules.CheckJSONUpTo("input", input, registry.MaxValueBytes), checkText("id", job.ID), checkText("kind", kind)); err != nil {
		return err
	}
	options, err := jobs.OptionsOf(job)
	if err != nil {
		return err
	}
	return w.insert(ctx, `INSERT INTO holdfast_outbox (job_id, kind, payload, options) VALUES ($1, $2, $3, $4)`, job.ID, kind, string(input), string(options.JSON()))
}

func (w *rowWriter) WriteSignal(ctx context.Context, id, name string, value registry.JSON) error {
	_, _, err := jobs.SignalRequest(id, name, value)
	if err := cmp.Or(w.missing, err, checkText("id", id), checkText("name", name)); err != nil {
		return err
	}
	return w.insert(ctx, `INSERT INTO holdfast_outbox (job_id, signal, payload) VALUES ($1, $2, $3)`, id, name, string(value))
}

func (w *rowWriter) insert(ctx context.Context, statement string, args ...any) error {
	if os.Getenv(rules.CheckVariable) != "" {
		return rules.RejectedByCheck("a write to the outbox")
	}
	return explain(w.exec(ctx, statement, args...))
}

// checkText rejects what would abort a transaction on PostgreSQL.
func checkText(field, text string) error {
	if strings.Contains(text, "\x00") {
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, "%s contains NUL, which a database cannot store", field)
	}
	return nil
}

// explain says what to do about a missing table.
func explain(err error) error {
	if lacksTables(err) {
		return fmt.Errorf("%w: start `holdfast outbox run`, which creates the tables, or apply `holdfast outbox schema`, or in PostgreSQL add their schema to search_path", err)
	}
	return err
}

// CreateTables creates the tables of the outbox and of SQL steps, unless they exist. The relay does so too.
func CreateTables(ctx context.Context, db *sql.DB) error {
	if err := rules.ValidatePresent("db", db); err != nil {
		return err
	}
	return outbox.CreateTables(ctx, db)
}
