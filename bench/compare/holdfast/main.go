// Command holdfast is the email service of docs/comparison.md on Holdfast.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

type Email struct{ To, Subject string }
type Receipt struct{ ID string }

func send(ctx context.Context, in Email) (Receipt, error) {
	return Receipt{ID: "r-" + in.To}, nil
}

func main() {
	ctx := context.Background()
	c, err := client.Dial(nil) // HOLDFAST_ADDRS
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	w := work.NewWorker(c)
	work.HandleWith(w, "email", func(ctx context.Context, run *work.Run, in Email) (Receipt, error) {
		return send(ctx, in)
	}, work.HandlerVersion(1))
	go w.Run(ctx)

	job, err := work.Submit(ctx, c, "email", Email{To: "ann@example.com"},
		work.After(2*time.Second), work.Attempts(5))
	if err != nil {
		log.Fatal(err)
	}
	receipt, err := work.Await[Receipt](ctx, c, job.ID)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(receipt.ID)
}
