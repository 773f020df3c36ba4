// This worker of the disaster drill records its effects and fencing tokens in PostgreSQL.
// Arguments: a name for the cluster, the database's URL, and the nodes' addresses.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

type shop struct {
	cluster string
	db      *sql.DB
}

// A purchase identifies an effect in the shop's own terms, which a restore does not change.
type purchase struct{ Root, Customer string }

func (s shop) recordToken(ctx context.Context, run *work.Run) error {
	_, err := s.db.ExecContext(ctx, `INSERT INTO tokens VALUES ($1, $2)`, s.cluster, run.Lease().Lease().FencingToken)
	return err
}

// order sends an email in an ordinary step, and then charges the customer in a SQL step.
func (s shop) order(ctx context.Context, run *work.Run, p purchase) (any, error) {
	if err := s.recordToken(ctx, run); err != nil {
		return nil, err
	}
	_, err := work.Do(ctx, run, "email", func(ctx context.Context) (any, error) {
		_, err := s.db.ExecContext(ctx, `INSERT INTO emails VALUES ($1, $2, $3, $4)`, s.cluster, p.Root, p.Customer, work.IdempotencyKey(ctx))
		return nil, err
	})
	if err != nil {
		return nil, err
	}
	return worksql.Do(ctx, run, "charge", s.db, func(ctx context.Context, tx *sql.Tx) (any, error) {
		_, err := tx.ExecContext(ctx, `INSERT INTO charges VALUES ($1, $2, $3)`, s.cluster, p.Root, p.Customer)
		return nil, err
	})
}

// billing is the scheduled parent, which spawns an order for each subscriber.
func (s shop) billing(ctx context.Context, run *work.Run, _ any) ([]any, error) {
	if err := s.recordToken(ctx, run); err != nil {
		return nil, err
	}
	var orders []*work.Future[any]
	for _, customer := range []string{"ann", "bob"} {
		orders = append(orders, work.Spawn[any](ctx, run, customer, "order", purchase{run.ID(), customer}))
	}
	return work.All(ctx, orders...)
}

func main() {
	db, err := sql.Open("pgx", os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	const slots = 8
	db.SetMaxIdleConns(slots)
	c, err := client.Dial(os.Args[3:])
	if err != nil {
		log.Fatal(err)
	}
	s := shop{os.Args[1], db}
	w := work.NewWorker(c, work.WithConcurrency(slots))
	work.HandleWith(w, "order", s.order, work.HandlerVersion(1))
	work.HandleWith(w, "billing", s.billing, work.HandlerVersion(1))
	log.Fatal(w.Run(context.Background()))
}
