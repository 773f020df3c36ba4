package worksql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// This file has the transaction of a SQL step, for all drivers. Spec 14.4.

const (
	// maxTransactions is how often one run of a step tries a transaction that conflicts with others.
	maxTransactions = 20
	// The pause between two tries is random, below a limit that doubles from the first to the longest.
	firstConflictPause   = 2 * time.Millisecond
	longestConflictPause = 500 * time.Millisecond
)

// stepDatabase serves one call of [Do] or [DoPgx].
type stepDatabase[Tx any] struct {
	begin beginner[Tx]
	// current is the transaction in which the body is called, and currentTx the same for this package.
	current   Tx
	currentTx stepTx
}

var _ jobs.StepDatabase = (*stepDatabase[*sql.Tx])(nil)

// Run implements [jobs.StepDatabase].
func (d *stepDatabase[Tx]) Run(ctx context.Context, run jobs.SQLRun) (*jobs.StepResult, error) {
	body, repeatable := run.Body, true
	run.Body = func(ctx context.Context) (*jobs.StepResult, error) {
		repeatable = !run.Once
		return body(ctx)
	}
	pause := firstConflictPause
	for tries := 1; ; tries++ {
		result, err := d.transact(ctx, run)
		if !isConflict(err) || !repeatable || tries == maxTransactions || !retry.Sleep(ctx, rand.N(pause)) {
			return result, err
		}
		if run.RolledBack != nil {
			run.RolledBack()
		}
		pause = min(2*pause, longestConflictPause)
	}
}

// transact runs one transaction. A panic or runtime.Goexit in the body rolls it back too.
func (d *stepDatabase[Tx]) transact(ctx context.Context, run jobs.SQLRun) (*jobs.StepResult, error) {
	handle, tx, err := d.begin(ctx, sql.IsolationLevel(run.Isolation))
	if err != nil {
		return nil, err
	}
	defer tx.rollback()
	stored, own, err := lockRow(ctx, tx, run.Row)
	if err != nil {
		return nil, err
	}
	if stored != nil {
		return replicated(ctx, tx, run.Row, stored)
	}
	d.current, d.currentTx = handle, tx
	result, err := run.Body(ctx)
	if err == nil {
		err = storeResult(ctx, tx, run.Row, own, result)
	} else if endedBeforeError(ctx, tx, run.Row, own, err) {
		err = endedByFunction(run.Row)
	}
	if err != nil {
		// database/sql ends a transaction by itself when its context is done.
		if errors.Is(tx.rollback(), sql.ErrTxDone) && ctx.Err() == nil {
			return nil, endedByFunction(run.Row)
		}
		return nil, err
	}
	return commit(ctx, tx, result)
}

// commit returns the result once it is durable. If a driver cancels a commit that waits for a synchronous
// standby, PostgreSQL reports success, although only the primary has the transaction.
func commit(ctx context.Context, tx stepTx, result *jobs.StepResult) (*jobs.StepResult, error) {
	err := tx.commit(ctx)
	if err == nil && tx.dialect() == outbox.Postgres {
		err = ctx.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", jobs.ErrCommitFailed, err)
	}
	return result, nil
}

// replicated returns the result of an earlier transaction once the synchronous standbys have it. That
// transaction's commit may have been canceled, but a standby that has a later write has that one too.
func replicated(ctx context.Context, tx stepTx, row registry.StoredStep, stored *jobs.StepResult) (*jobs.StepResult, error) {
	if tx.dialect() != outbox.Postgres {
		return stored, nil
	}
	const touch = `UPDATE holdfast_steps SET job_id = job_id WHERE key = $1 AND current_setting('synchronous_standby_names') <> ''`
	touched, err := tx.exec(ctx, touch, row.Key)
	if err != nil {
		return nil, fmt.Errorf("write to the step's row: %w", err)
	}
	if touched == 0 {
		return stored, nil
	}
	return commit(ctx, tx, stored)
}

// Find implements [jobs.StepDatabase].
func (d *stepDatabase[Tx]) Find(ctx context.Context, row registry.StoredStep) (*jobs.StepResult, error) {
	// At a stricter level, which may be the default, a commit during the wait would be a conflict.
	_, tx, err := d.begin(ctx, sql.LevelReadCommitted)
	if err != nil {
		return nil, err
	}
	defer tx.rollback()
	stored, _, err := lockRow(ctx, tx, row)
	if errors.Is(err, errNoStepTable) { // waiting does not help, and another search path may have a result
		return nil, &jobs.Failure{Code: rules.FailureDatabaseUnavailable, Message: journal.Truncate(err.Error())}
	}
	if err != nil || stored == nil {
		return nil, err
	}
	return replicated(ctx, tx, row, stored)
}

// FindLost implements [jobs.StepDatabase].
func (d *stepDatabase[Tx]) FindLost(ctx context.Context, row registry.StoredStep, clusterID string, sinceMs uint64) (key string, err error) {
	since := `strftime('%Y-%m-%d %H:%M:%f', $4 / 1000.0, 'unixepoch')`
	if d.currentTx.dialect() == outbox.Postgres {
		since = `to_timestamp($4::bigint / 1000.0)`
	}
	query := `SELECT coalesce((SELECT key FROM holdfast_steps
		WHERE job_id = $1 AND path = $2 AND cluster_id <> $3 AND created_at > ` + since + ` LIMIT 1), '')`
	if err := d.currentTx.queryRow(ctx, query, row.JobID, row.Path, clusterID, int64(sinceMs)).Scan(&key); err != nil {
		return "", fmt.Errorf("look for a run of the step that a restore has lost: %w", err)
	}
	return key, nil
}

var errNoStepTable = errors.New("the database has no tables for SQL steps: start `holdfast outbox run`, or apply `holdfast outbox schema`, or in PostgreSQL add their schema to search_path")

// settings give access to the table on PostgreSQL. A multi-tenant function changes them.
type settings struct{ role, searchPath string }

const currentSettings = `current_setting('role') AS role, current_setting('search_path') AS search_path`

// swap applies the settings until the transaction ends, and returns the previous ones.
func (s settings) swap(ctx context.Context, tx stepTx) (previous settings, err error) {
	const swap = `WITH previous AS MATERIALIZED (SELECT ` + currentSettings + `)
		SELECT role, search_path, set_config('role', $1, true), set_config('search_path', $2, true) FROM previous`
	err = tx.queryRow(ctx, swap, s.role, s.searchPath).Scan(&previous.role, &previous.searchPath, new(string), new(string))
	return previous, err
}

// raiseLocalCommit makes the commit wait for synchronous standbys. holdfast_begin_step raises only "off",
// and an upgrade does not replace that function.
const raiseLocalCommit = `CASE current_setting('synchronous_commit') WHEN 'local' THEN set_config('synchronous_commit', 'on', true) END`

// lockRow inserts the step's row, and returns nil. If the row exists, it returns its result. It also returns
// the settings with which it has reached the table.
func lockRow(ctx context.Context, tx stepTx, row registry.StoredStep) (*jobs.StepResult, settings, error) {
	var own settings
	var existed bool
	var result, hints sql.NullString
	var err error
	if tx.dialect() == outbox.Postgres {
		const begin = `SELECT existed, result, hints, ` + currentSettings + `, ` + raiseLocalCommit + ` FROM holdfast_begin_step($1, $2, $3)`
		err = tx.queryRow(ctx, begin, row.Key, row.JobID, row.Path).Scan(&existed, &result, &hints, &own.role, &own.searchPath, new(sql.NullString))
	} else if existed, err = insertSQLiteRow(ctx, tx, row); existed {
		err = tx.queryRow(ctx, `SELECT result, hints FROM holdfast_steps WHERE key = ?`, row.Key).Scan(&result, &hints)
	}
	switch {
	case lacksTables(err):
		return nil, own, fmt.Errorf("%w: %w", errNoStepTable, err)
	case err != nil:
		return nil, own, fmt.Errorf("lock the step's row: %w", err)
	case !existed:
		return nil, own, nil
	case !result.Valid:
		return nil, own, endedByFunction(row)
	}
	stored := &jobs.StepResult{Value: registry.JSON(result.String)}
	if hints.Valid {
		stored.Hints = registry.JSON(hints.String)
	}
	const origin = `SELECT coalesce(cluster_id, ''), coalesce(fingerprint, '') FROM holdfast_steps WHERE key = $1`
	if err := tx.queryRow(ctx, origin, row.Key).Scan(&stored.ClusterID, &stored.Fingerprint); err != nil {
		return nil, own, fmt.Errorf("read the step's row: %w", err)
	}
	return stored, own, nil
}

// insertSQLiteRow takes the database's write lock, even if the row exists.
func insertSQLiteRow(ctx context.Context, tx stepTx, row registry.StoredStep) (existed bool, err error) {
	const insert = `INSERT INTO holdfast_steps (key, job_id, path) VALUES (?, ?, ?) ON CONFLICT DO NOTHING`
	inserted, err := tx.exec(ctx, insert, row.Key, row.JobID, row.Path)
	if err != nil || inserted == 0 {
		return err == nil, err
	}
	_, err = tx.exec(ctx, `SAVEPOINT holdfast_step`)
	return false, err
}

// A driver does not notice a COMMIT or ROLLBACK that the function sends as a statement. These find out whether
// the transaction is still the one that has inserted the row.
const (
	postgresOwnsRow = `xmin = pg_current_xact_id()::xid`
	sqliteRelease   = `RELEASE holdfast_step`
)

// sqliteAborts has the messages of the errors after which SQLite may roll back by itself.
var sqliteAborts = []string{"interrupted", "disk is full", "disk I/O error", "out of memory", "database is locked"}

// endedBeforeError reports whether a function that has returned an error had ended its transaction. Its
// writes after that have been committed, so a retry would repeat them.
func endedBeforeError(ctx context.Context, tx stepTx, row registry.StoredStep, own settings, returned error) bool {
	if tx.dialect() == outbox.Postgres {
		var owned int
		_, err := own.swap(ctx, tx)
		if err == nil {
			err = tx.queryRow(ctx, `SELECT count(*) FROM holdfast_steps WHERE key = $1 AND `+postgresOwnsRow, row.Key).Scan(&owned)
		}
		return err == nil && owned == 0 || outbox.SQLState(returned) == stateInvalidTermination
	}
	if errors.Is(returned, context.Canceled) || errors.Is(returned, context.DeadlineExceeded) || mentions(returned, sqliteAborts...) {
		return false
	}
	_, err := tx.exec(ctx, sqliteRelease)
	return mentions(err, "no such savepoint")
}

// storeResult writes the result, but only in the transaction that has inserted the row.
func storeResult(ctx context.Context, tx stepTx, row registry.StoredStep, own settings, result *jobs.StepResult) error {
	var updated int64
	var err error
	if tx.dialect() == outbox.Postgres {
		updated, err = updatePostgresRow(ctx, tx, row, own, result)
	} else if _, err = tx.exec(ctx, sqliteRelease); err == nil {
		const update = `UPDATE holdfast_steps SET result = ?, cluster_id = ?, fingerprint = ? WHERE key = ?`
		updated, err = tx.exec(ctx, update, string(result.Value), result.ClusterID, result.Fingerprint, row.Key)
	}
	switch {
	case err == nil && updated == 1:
		return nil
	case err == nil, ctx.Err() == nil && mentions(err, "no such savepoint"):
		return endedByFunction(row)
	case errors.Is(err, driver.ErrBadConn):
		return fmt.Errorf("store the step's result: the connection is lost, or the function has not closed its rows: %w", err)
	case outbox.SQLState(err) == stateTransactionAborted:
		return fmt.Errorf("the step's function has ignored an error that aborted its transaction: return that error, or use a savepoint: %w", err)
	}
	return fmt.Errorf("store the step's result: %w", err)
}

// updatePostgresRow writes with the step's own settings, whatever the function has left behind.
func updatePostgresRow(ctx context.Context, tx stepTx, row registry.StoredStep, own settings, result *jobs.StepResult) (int64, error) {
	left, err := own.swap(ctx, tx)
	if err != nil {
		return 0, err
	}
	const update = `UPDATE holdfast_steps SET result = $1, cluster_id = $2, fingerprint = $3 WHERE key = $4 AND ` + postgresOwnsRow
	updated, err := tx.exec(ctx, update, string(result.Value), result.ClusterID, result.Fingerprint, row.Key)
	if err != nil || updated == 0 || left == own {
		return updated, err
	}
	// The function's deferred triggers need its settings, and our trigger needs ours.
	if _, err := tx.exec(ctx, `SET CONSTRAINTS holdfast_step_has_result IMMEDIATE`); err != nil {
		return 0, err
	}
	_, err = left.swap(ctx, tx)
	return updated, err
}

func endedByFunction(row registry.StoredStep) error {
	return jobs.Fatal(work.FailureInvalidStep, "the function of step %q has ended its transaction, and may have written without a result: "+
		"leave the commit and the rollback to the step, and name the constraints in SET CONSTRAINTS", journal.WithoutKeySuffix(row.Path))
}

// PostgreSQL's error codes.
const (
	stateTransactionAborted   = "25P02"
	stateInvalidTermination   = "2D000"
	stateSerializationFailure = "40001"
	stateDeadlock             = "40P01"
	stateUndefinedFunction    = "42883"
	stateUndefinedTable       = "42P01"
)

// mentions recognizes an error of SQLite. Its drivers share no error type, but all pass on its messages.
func mentions(err error, messages ...string) bool {
	return err != nil && slices.ContainsFunc(messages, func(message string) bool { return strings.Contains(err.Error(), message) })
}

// isConflict reports whether a transaction has failed only because of another.
func isConflict(err error) bool {
	if state := outbox.SQLState(err); state != "" {
		return state == stateSerializationFailure || state == stateDeadlock
	}
	return mentions(err, "database is locked", "database table is locked")
}

func lacksTables(err error) bool {
	state := outbox.SQLState(err)
	return state == stateUndefinedFunction || state == stateUndefinedTable || mentions(err, "no such table")
}
