package teller

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx" of database/sql

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// poolSize has room for the handlers, and for the transactions that the harness keeps open.
const poolSize = 2 * concurrency

func open(ctx context.Context, name, url string) (driver, error) {
	switch name {
	case "sql":
		db, err := sql.Open("pgx", url)
		if err != nil {
			return nil, err
		}
		db.SetMaxIdleConns(poolSize)
		return sqlDriver{db}, nil
	case "pgx":
		pool, err := pgxpool.New(ctx, fmt.Sprint(url, "&pool_max_conns=", poolSize))
		return pgxDriver{pool}, err
	}
	return nil, fmt.Errorf("unknown driver %q: choose sql or pgx", name)
}

type sqlDriver struct{ db *sql.DB }

func (d sqlDriver) begin(ctx context.Context) (transaction, error) {
	tx, err := d.db.BeginTx(ctx, nil)
	return sqlTransaction{tx}, err
}

func (d sqlDriver) post(ctx context.Context, run *work.Run, transfer history.Transfer, step, note string) (int, error) {
	return worksql.Do(ctx, run, step, d.db, func(ctx context.Context, tx *sql.Tx) (entry int, err error) {
		err = tx.QueryRowContext(ctx, postQuery, transfer, step, note).Scan(&entry)
		return entry, err
	})
}

type sqlTransaction struct{ tx *sql.Tx }

func (t sqlTransaction) commit(context.Context) error { return t.tx.Commit() }
func (t sqlTransaction) rollback(context.Context)     { _ = t.tx.Rollback() }

func (t sqlTransaction) order(ctx context.Context, transfer history.Transfer, options ...work.Option) (string, error) {
	if _, err := t.tx.ExecContext(ctx, orderQuery, transfer); err != nil {
		return "", err
	}
	return worksql.Submit(ctx, t.tx, transfer.Kind, transfer, options...)
}

func (t sqlTransaction) signal(ctx context.Context, id, value string) error {
	return worksql.Signal(ctx, t.tx, id, signalName, value)
}

type pgxDriver struct{ pool *pgxpool.Pool }

func (d pgxDriver) begin(ctx context.Context) (transaction, error) {
	tx, err := d.pool.Begin(ctx)
	return pgxTransaction{tx}, err
}

func (d pgxDriver) post(ctx context.Context, run *work.Run, transfer history.Transfer, step, note string) (int, error) {
	return worksql.DoPgx(ctx, run, step, d.pool, func(ctx context.Context, tx pgx.Tx) (entry int, err error) {
		err = tx.QueryRow(ctx, postQuery, transfer, step, note).Scan(&entry)
		return entry, err
	})
}

type pgxTransaction struct{ tx pgx.Tx }

func (t pgxTransaction) commit(ctx context.Context) error { return t.tx.Commit(ctx) }
func (t pgxTransaction) rollback(ctx context.Context)     { _ = t.tx.Rollback(ctx) }

func (t pgxTransaction) order(ctx context.Context, transfer history.Transfer, options ...work.Option) (string, error) {
	if _, err := t.tx.Exec(ctx, orderQuery, transfer); err != nil {
		return "", err
	}
	return worksql.SubmitPgx(ctx, t.tx, transfer.Kind, transfer, options...)
}

func (t pgxTransaction) signal(ctx context.Context, id, value string) error {
	return worksql.SignalPgx(ctx, t.tx, id, signalName, value)
}
