package worksql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/work"
)

// This file adapts database/sql and pgx to what a SQL step needs.

// beginner begins a transaction. It returns it twice: for the step's function, and for this package.
type beginner[Tx any] func(ctx context.Context, level sql.IsolationLevel) (Tx, stepTx, error)

// stepTx is a transaction of any driver.
type stepTx interface {
	dialect() outbox.Dialect
	// exec returns the number of affected rows.
	exec(ctx context.Context, statement string, args ...any) (int64, error)
	queryRow(ctx context.Context, query string, args ...any) rowScanner
	commit(ctx context.Context) error
	// rollback returns [sql.ErrTxDone] if the transaction has been ended through its driver.
	rollback() error
}

type rowScanner interface{ Scan(dest ...any) error }

// postgresLevels has the isolation levels that a step can ask for.
var postgresLevels = map[sql.IsolationLevel]pgx.TxIsoLevel{
	sql.LevelDefault:         "",
	sql.LevelReadUncommitted: pgx.ReadUncommitted,
	sql.LevelReadCommitted:   pgx.ReadCommitted,
	sql.LevelRepeatableRead:  pgx.RepeatableRead,
	sql.LevelSerializable:    pgx.Serializable,
}

// checkBegin returns the failure of a job whose step has invalid arguments, or nil.
func checkBegin(hasDatabase bool, level sql.IsolationLevel) error {
	if !hasDatabase {
		return jobs.Fatal(work.FailureInvalidStep, "the database of a SQL step is nil")
	}
	if _, known := postgresLevels[level]; !known {
		return jobs.Fatal(work.FailureInvalidStep, "a SQL step cannot have the isolation level %q: use sql.LevelReadCommitted, "+
			"sql.LevelRepeatableRead or sql.LevelSerializable", level)
	}
	return nil
}

func sqlBeginner(db *sql.DB) beginner[*sql.Tx] {
	return func(ctx context.Context, level sql.IsolationLevel) (*sql.Tx, stepTx, error) {
		if err := checkBegin(db != nil, level); err != nil {
			return nil, nil, err
		}
		dialect, err := cachedDialect(ctx, db) // first, because the pool may have only one connection
		if err != nil {
			return nil, nil, err
		}
		if dialect == outbox.SQLite {
			level = sql.LevelDefault
		}
		tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
		if err != nil {
			return nil, nil, fmt.Errorf("begin the step's transaction: %w", err)
		}
		return tx, sqlStepTx{tx, dialect}, nil
	}
}

// knownDialects maps a weak.Pointer[sql.DB] to its dialect, for as long as the pool is in use.
var knownDialects sync.Map

func cachedDialect(ctx context.Context, db *sql.DB) (outbox.Dialect, error) {
	key := weak.Make(db)
	if known, ok := knownDialects.Load(key); ok {
		return known.(outbox.Dialect), nil
	}
	dialect, err := outbox.DialectOf(ctx, db)
	if err != nil {
		return "", err
	}
	if _, raced := knownDialects.LoadOrStore(key, dialect); !raced {
		runtime.AddCleanup(db, knownDialects.Delete, any(key))
	}
	return dialect, nil
}

type sqlStepTx struct {
	tx   *sql.Tx
	kind outbox.Dialect
}

func (t sqlStepTx) dialect() outbox.Dialect      { return t.kind }
func (t sqlStepTx) commit(context.Context) error { return t.tx.Commit() }
func (t sqlStepTx) rollback() error              { return t.tx.Rollback() }

func (t sqlStepTx) exec(ctx context.Context, statement string, args ...any) (int64, error) {
	result, err := t.tx.ExecContext(ctx, statement, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (t sqlStepTx) queryRow(ctx context.Context, query string, args ...any) rowScanner {
	return t.tx.QueryRowContext(ctx, query, args...)
}

func pgxBeginner(pool *pgxpool.Pool) beginner[pgx.Tx] {
	return func(ctx context.Context, level sql.IsolationLevel) (pgx.Tx, stepTx, error) {
		if err := checkBegin(pool != nil, level); err != nil {
			return nil, nil, err
		}
		tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: postgresLevels[level]})
		if err != nil {
			return nil, nil, fmt.Errorf("begin the step's transaction: %w", err)
		}
		return tx, pgxStepTx{tx}, nil
	}
}

type pgxStepTx struct{ tx pgx.Tx }

func (t pgxStepTx) dialect() outbox.Dialect          { return outbox.Postgres }
func (t pgxStepTx) commit(ctx context.Context) error { return t.tx.Commit(ctx) }

// rollbackTimeout is when pgx closes the connection instead, which rolls back too.
const rollbackTimeout = 5 * time.Second

func (t pgxStepTx) rollback() error {
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout)
	defer cancel()
	err := t.tx.Rollback(ctx)
	if errors.Is(err, pgx.ErrTxClosed) {
		return sql.ErrTxDone
	}
	return err
}

func (t pgxStepTx) exec(ctx context.Context, statement string, args ...any) (int64, error) {
	tag, err := t.tx.Exec(ctx, statement, args...)
	return tag.RowsAffected(), err
}

func (t pgxStepTx) queryRow(ctx context.Context, query string, args ...any) rowScanner {
	return t.tx.QueryRow(ctx, query, args...)
}
