package worksql_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"log/slog"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

type Order struct {
	Customer string
	Cents    int64
}

func placeOrder(ctx context.Context, db *sql.DB, order Order) (jobID string, err error) {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return "", err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, `INSERT INTO orders VALUES ($1, $2)`, order.Customer, order.Cents); err != nil {
		return "", err
	}
	jobID, err = worksql.Submit(ctx, tx, "receipt", order, work.Serial("customer/"+order.Customer))
	if err != nil {
		return "", err
	}
	return jobID, tx.Commit()
}

// The receipt is sent if and only if the order is stored.
func ExampleSubmit() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // each connection would have a database of its own
	if _, err := db.ExecContext(ctx, `CREATE TABLE orders (customer text, cents integer)`); err != nil {
		log.Fatal(err)
	}
	if err := worksql.CreateTables(ctx, db); err != nil {
		log.Fatal(err)
	}

	c, logger := memory.New(), slog.New(slog.DiscardHandler)
	go func() {
		if err := worksql.Relay(ctx, db, c, worksql.RelayOptions{Name: "shop", Logger: logger}); err != nil {
			log.Fatal(err)
		}
	}()
	w := work.NewWorker(c, work.WithLogger(logger))
	work.Handle(w, "receipt", func(_ context.Context, _ *work.Run, order Order) (string, error) {
		return fmt.Sprintf("%s has paid %d cents", order.Customer, order.Cents), nil
	})
	go w.Run(ctx)

	jobID, err := placeOrder(ctx, db, Order{Customer: "ann", Cents: 1200})
	if err != nil {
		log.Fatal(err)
	}
	receipt, err := worksql.Await[string](ctx, db, c, jobID)
	fmt.Println(receipt, err)
	// Output: ann has paid 1200 cents <nil>
}
