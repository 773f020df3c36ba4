// Command email runs a worker, submits a job with one durable step, and prints the result.
// Start a cluster with `holdfast dev`, then run `go run ./examples/email`.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

type Email struct{ To, Subject string }
type Receipt struct{ ID string }

// send stands in for a mail provider that ignores a repeated request with the same key.
func send(_ context.Context, _ string, email Email) (Receipt, error) {
	return Receipt{ID: "r-" + email.To}, nil
}

func main() {
	ctx := context.Background()
	c, err := client.Dial(nil) // uses HOLDFAST_ADDRS, or the addresses of `dev`
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(c)
	work.HandleWith(w, "email", func(ctx context.Context, run *work.Run, in Email) (Receipt, error) {
		// A step's result is checkpointed: a retry of the job does not run it again.
		return work.Do(ctx, run, "send", func(ctx context.Context) (Receipt, error) {
			return send(ctx, work.IdempotencyKey(ctx), in)
		})
	}, work.HandlerVersion(1), work.Checkable())
	if os.Getenv("HOLDFAST_CHECK") != "" { // `holdfast job check` needs only the worker
		log.Fatal(w.Run(ctx))
	}
	go w.Run(ctx)

	job, err := work.Submit(ctx, c, "email", Email{To: "ann@example.com"}, work.ID("email-1"))
	if err != nil {
		log.Fatal(err)
	}
	receipt, err := work.Await[Receipt](ctx, c, job.ID)
	fmt.Println(receipt.ID, err)
}
