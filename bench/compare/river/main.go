// Command river is the email service of docs/comparison.md on River. Create its tables first with
// `river migrate-up`.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivertype"
)

type Email struct{ To, Subject string }
type Receipt struct{ ID string }

func (Email) Kind() string { return "email" }

func send(ctx context.Context, in Email) (Receipt, error) {
	return Receipt{ID: "r-" + in.To}, nil
}

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()

	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, job *river.Job[Email]) error {
		receipt, err := send(ctx, job.Args)
		if err != nil {
			return err
		}
		return river.RecordOutput(ctx, receipt)
	}))
	c, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
		Queues:  map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 10}},
		Workers: workers,
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := c.Start(ctx); err != nil {
		log.Fatal(err)
	}

	inserted, err := c.Insert(ctx, Email{To: "ann@example.com"},
		&river.InsertOpts{ScheduledAt: time.Now().Add(2 * time.Second), MaxAttempts: 5})
	if err != nil {
		log.Fatal(err)
	}
	receipt, err := await(ctx, c, inserted.Job.ID)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(receipt.ID)
}

// await polls, because Client.Subscribe only reports jobs that the same client has worked.
func await[Tx any](ctx context.Context, c *river.Client[Tx], id int64) (receipt Receipt, err error) {
	for {
		job, err := c.JobGet(ctx, id)
		if err != nil {
			return receipt, err
		}
		switch job.State {
		case rivertype.JobStateCompleted:
			return receipt, json.Unmarshal(job.Output(), &receipt)
		case rivertype.JobStateCancelled, rivertype.JobStateDiscarded:
			return receipt, fmt.Errorf("job %d is %s", id, job.State)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
