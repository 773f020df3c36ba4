// Command scheduled is a worker with a schedule and two bugs: each attempt submits another child,
// and the result depends on the attempt.
package main

import (
	"context"
	"crypto/rand"
	"log"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

type receipt struct {
	ID      string
	Attempt uint64
}

func main() {
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(c, work.WithLeaseTTL(5*time.Second), work.WithConcurrency(2))
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, n int) (receipt, error) {
		_, err := work.Submit(ctx, c, "parcel", n, work.CausedBy(run.ID()))
		return receipt{rand.Text(), run.Attempt()}, err
	})
	work.Handle(w, "parcel", func(context.Context, *work.Run, int) (bool, error) { return true, nil })
	work.Schedule(w, "standing-order", "@every 1s", "order", 0)
	log.Fatal(w.Run(context.Background()))
}
