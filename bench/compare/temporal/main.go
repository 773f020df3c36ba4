// Command temporal is the email service of docs/comparison.md on Temporal, as an
// activity without a workflow.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/worker"
)

type Email struct{ To, Subject string }
type Receipt struct{ ID string }

func send(ctx context.Context, in Email) (Receipt, error) {
	return Receipt{ID: "r-" + in.To}, nil
}

func main() {
	ctx := context.Background()
	c, err := client.Dial(client.Options{}) // localhost:7233
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	w := worker.New(c, "email", worker.Options{})
	w.RegisterActivity(send)
	if err := w.Start(); err != nil {
		log.Fatal(err)
	}
	defer w.Stop()

	job, err := c.ExecuteActivity(ctx, client.StartActivityOptions{
		ID: "email-1", TaskQueue: "email",
		StartDelay: 2 * time.Second, StartToCloseTimeout: time.Minute,
		RetryPolicy: &temporal.RetryPolicy{MaximumAttempts: 5},
	}, send, Email{To: "ann@example.com"})
	if err != nil {
		log.Fatal(err)
	}
	var receipt Receipt
	if err := job.Get(ctx, &receipt); err != nil {
		log.Fatal(err)
	}
	fmt.Println(receipt.ID)
}
