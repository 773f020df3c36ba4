package main

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

func (p *postgres) database() *postgres { return p }

func asOutbox(start startFunc[jobSystem]) startFunc[outboxSystem] {
	return func(ctx context.Context, work string, d disks) (outboxSystem, error) {
		s, err := start(ctx, work, d)
		if s == nil {
			return nil, err
		}
		return s.(outboxSystem), err
	}
}

func (r *riverJobs) Enqueue(ctx context.Context, tx pgx.Tx, number int) error {
	_, err := r.client.InsertTx(ctx, tx, riverJob{number}, nil)
	return err
}

func (r *riverJobs) Delivered(context.Context) (bool, error) { return true, nil }

// holdfastOutbox is a cluster, a database with Holdfast's tables, and a relay in this process.
type holdfastOutbox struct {
	*holdfastRuns
	postgres  *postgres
	stopRelay func() error
}

func startHoldfastOutbox(ctx context.Context, dir string, d disks) (outboxSystem, error) {
	p, err := startPostgres(ctx, dir, d, 1)
	if p == nil {
		return nil, err
	}
	h := &holdfastOutbox{postgres: p.(*postgres)}
	if err != nil {
		return h, err
	}
	runs, err := startHoldfastRuns(ctx, dir, d)
	h.holdfastRuns, _ = runs.(*holdfastRuns)
	if err != nil {
		return h, err
	}
	db := stdlib.OpenDB(*h.postgres.pool.Config().ConnConfig)
	if err := worksql.CreateTables(ctx, db); err != nil {
		return h, errors.Join(err, db.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- worksql.Relay(ctx, db, h.client, worksql.RelayOptions{Logger: warnings}) }()
	h.stopRelay = func() error {
		cancel()
		return errors.Join(<-ended, db.Close())
	}
	return h, nil
}

func (h *holdfastOutbox) database() *postgres { return h.postgres }

func (h *holdfastOutbox) Settings() string {
	return h.holdfastJobs.Settings() + ", a relay in the caller's process; " + h.postgres.Settings()
}

func (h *holdfastOutbox) Enqueue(ctx context.Context, tx pgx.Tx, number int) error {
	_, err := worksql.SubmitPgx(ctx, tx, jobKind, number)
	return err
}

func (h *holdfastOutbox) Delivered(ctx context.Context) (empty bool, err error) {
	err = h.postgres.pool.QueryRow(ctx, "select not exists (select from holdfast_outbox)").Scan(&empty)
	return empty, err
}

func (h *holdfastOutbox) Close() (err error) {
	if h.stopRelay != nil {
		err = h.stopRelay()
	}
	if h.holdfastRuns != nil {
		err = errors.Join(err, h.holdfastRuns.Close())
	}
	return errors.Join(err, h.postgres.Close())
}

// The further columns of the comparison of SQL steps.
const transactionSteps, sqlSteps = "plain with a transaction", "SQL"

func compareSQLSteps(ctx context.Context, shared comparisonOptions, each time.Duration, out io.Writer) error {
	o := runOptions{comparisonOptions: shared, callers: []int{maxConnections}, time: each}
	o.only = []string{plainSteps, transactionSteps, sqlSteps}
	starters := make(map[string]startFunc[runSystem])
	for _, column := range o.only {
		starters[column] = startSQLSteps(column)
	}
	return o.compare(ctx, starters, sqlSteps, []int{10}, out)
}

// startSQLSteps returns the starter of a system whose steps are those of a column.
func startSQLSteps(column string) startFunc[runSystem] {
	return func(ctx context.Context, dir string, d disks) (runSystem, error) {
		s, err := startHoldfastOutbox(ctx, dir, d)
		if s == nil {
			return nil, err
		}
		h := s.(*holdfastOutbox)
		if err != nil {
			return h, err
		}
		h.label = column
		switch column {
		case transactionSteps:
			h.do = h.doWithTransaction
		case sqlSteps:
			h.do = h.doSQL
		}
		return h, nil
	}
}

func (h *holdfastOutbox) doWithTransaction(ctx context.Context, run *work.Run, name string, step func() int) (int, error) {
	return work.Do(ctx, run, name, func(ctx context.Context) (int, error) {
		result := step()
		return result, pgx.BeginFunc(ctx, h.postgres.pool, func(tx pgx.Tx) error { return insertOrder(ctx, tx, result) })
	})
}

func (h *holdfastOutbox) doSQL(ctx context.Context, run *work.Run, name string, step func() int) (int, error) {
	return worksql.DoPgx(ctx, run, name, h.postgres.pool, func(ctx context.Context, tx pgx.Tx) (int, error) {
		result := step()
		return result, insertOrder(ctx, tx, result)
	})
}
