package worksql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"

	_ "modernc.org/sqlite"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// The account is debited exactly once, wherever the worker crashes.
func ExampleDo() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // each connection would have a database of its own
	if err := worksql.CreateTables(ctx, db); err != nil {
		log.Fatal(err)
	}
	if _, err := db.ExecContext(ctx, `CREATE TABLE accounts AS SELECT 'ann' AS name, 100 AS balance`); err != nil {
		log.Fatal(err)
	}

	r := memory.New()
	w := work.NewWorker(r, work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "withdraw", func(ctx context.Context, run *work.Run, amount int64) (int64, error) {
		return worksql.Do(ctx, run, "debit", db, func(ctx context.Context, tx *sql.Tx) (balance int64, err error) {
			const debit = `UPDATE accounts SET balance = balance - $1 WHERE name = 'ann' AND balance >= $1 RETURNING balance`
			err = tx.QueryRowContext(ctx, debit, amount).Scan(&balance)
			if errors.Is(err, sql.ErrNoRows) {
				return 0, work.Fail("insufficient_funds", nil)
			}
			return balance, err
		})
	})
	go w.Run(ctx)

	job, err := work.Submit(ctx, r, "withdraw", 30)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(work.Await[int64](ctx, r, job.ID))
	// Output: 70 <nil>
}
