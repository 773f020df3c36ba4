package worksql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// ErrRejected matches the error of [Await] and [Delivered] for a row that the relay has set aside. The error also wraps a
// [*registry.Error] with the reason.
var ErrRejected = errors.New("the job's row was rejected")

// Delivered waits until the relay has delivered the row of an ID from [Submit], and returns the ID to use in
// the cluster, as for [work.Status]. After a merge by [work.Unique] or [work.Debounce], that is another job's.
// Call it after the commit. With pgx, get db from stdlib.OpenDBFromPool.
//
// Errors: [ErrRejected]; [registry.ErrNotFound] if the transaction has not committed, or retention has deleted
// the job; those of db.
func Delivered(ctx context.Context, db *sql.DB, r registry.Registry, id string) (string, error) {
	job, err := afterDelivery(ctx, db, r, id, work.Status)
	return job.ID, err
}

// Await is like [work.Await] for an ID from [Submit]. It first waits like [Delivered], and has the errors of both.
func Await[T any](ctx context.Context, db *sql.DB, r registry.Registry, id string) (T, error) {
	return afterDelivery(ctx, db, r, id, work.Await[T])
}

// afterDelivery calls read for the job that a row has become.
func afterDelivery[T any](ctx context.Context, db *sql.DB, r registry.Registry, id string, read func(context.Context, registry.Registry, string) (T, error)) (T, error) {
	var none T
	if err := cmp.Or(rules.ValidatePresent("db", db), rules.ValidatePresent("registry", r), rules.ValidateID("id", id), checkText("id", id)); err != nil {
		return none, err
	}
	if err := awaitDelivery(ctx, db, id); err != nil {
		return none, err
	}
	result, err := read(ctx, r, id)
	if missing, ok := errors.AsType[*registry.Error](err); ok && missing.Fields.MergedInto != "" {
		return read(ctx, r, missing.Fields.MergedInto)
	}
	return result, err
}

// rowState is one statement, so that a row cannot move between its two tables unseen.
const rowState = `SELECT 'pending' AS state, '' AS code, '' AS message, 0 AS seq FROM holdfast_outbox WHERE job_id = $1 AND kind IS NOT NULL
	UNION ALL
	SELECT 'rejected', error_code, error_message, seq FROM holdfast_outbox_rejected WHERE job_id = $1 AND kind IS NOT NULL AND NOT superseded
	ORDER BY state, seq DESC LIMIT 1`

func awaitDelivery(ctx context.Context, db *sql.DB, id string) error {
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		var state, code, message string
		var seq int64
		switch err := db.QueryRowContext(ctx, rowState, id).Scan(&state, &code, &message, &seq); {
		case errors.Is(err, sql.ErrNoRows):
			return nil
		case err != nil:
			return explain(err)
		case state == "rejected":
			return fmt.Errorf("%w: %w", ErrRejected, registry.Errorf(registry.CodeByName(code), registry.Fields{ProcessID: id}, "%s", message))
		}
		if !retry.Sleep(ctx, pause) {
			return fmt.Errorf("the row of job `%s` is still in the outbox, so check `holdfast outbox status`: %w", id, ctx.Err())
		}
	}
}
