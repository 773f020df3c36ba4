// Command email is the first program to write: a worker, a job for it, and the
// result. Start a cluster with `holdfast dev`, then
// `go run ./examples/email`.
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

func main() {
	ctx := context.Background()
	c, err := client.Dial(nil) // HOLDFAST_ADDRS, else the addresses of `dev`
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(c)
	work.Handle(w, "email", func(ctx context.Context, run *work.Run, in Email) (Receipt, error) {
		return Receipt{ID: "r-" + in.To}, nil
	})
	go w.Run(ctx)
	job, err := work.Submit(ctx, c, "email", Email{To: "ann@example.com"}, work.ID("email-1"), work.After(2*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	receipt, err := work.Await[Receipt](ctx, c, job.ID)
	fmt.Println(receipt.ID, err)
}
