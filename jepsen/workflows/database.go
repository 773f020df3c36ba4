package workflows

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// EffectsTable has no constraint that would keep a step from committing twice.
const EffectsTable = "CREATE TABLE effects (job text, path text, value text);"

const insertEffect = "INSERT INTO effects VALUES ($1, $2, $3)"

// Database makes a SQL step.
type Database func(ctx context.Context, run *work.Run, name string, body stepBody, opts []work.StepOption) (int64, error)

type (
	stepBody func(context.Context, inserter) (int64, error)
	// An inserter adds a row of effects in the step's transaction.
	inserter func(columns ...any) error
)

func viaPgx(pool *pgxpool.Pool) Database {
	return func(ctx context.Context, run *work.Run, name string, body stepBody, opts []work.StepOption) (int64, error) {
		return worksql.DoPgx(ctx, run, name, pool, func(ctx context.Context, tx pgx.Tx) (int64, error) {
			return body(ctx, func(columns ...any) error {
				_, err := tx.Exec(ctx, insertEffect, columns...)
				return err
			})
		}, opts...)
	}
}

// ViaSQL makes the steps with package database/sql.
func ViaSQL(db *sql.DB) Database {
	return func(ctx context.Context, run *work.Run, name string, body stepBody, opts []work.StepOption) (int64, error) {
		return worksql.Do(ctx, run, name, db, func(ctx context.Context, tx *sql.Tx) (int64, error) {
			return body(ctx, func(columns ...any) error {
				_, err := tx.ExecContext(ctx, insertEffect, columns...)
				return err
			})
		}, opts...)
	}
}

// ReadRows returns the effects that the steps have committed.
func ReadRows(ctx context.Context, db *sql.DB) (all []history.WorkflowRow, _ error) {
	rows, err := db.QueryContext(ctx, "SELECT job, path, value FROM effects")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var row history.WorkflowRow
		if err := rows.Scan(&row.Job, &row.Call, &row.Value); err != nil {
			return nil, err
		}
		all = append(all, row)
	}
	return all, rows.Err()
}
