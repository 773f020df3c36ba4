// Command asynq is the email service of docs/comparison.md on Asynq.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/hibiken/asynq"
)

type Email struct{ To, Subject string }
type Receipt struct{ ID string }

func send(ctx context.Context, in Email) (Receipt, error) {
	return Receipt{ID: "r-" + in.To}, nil
}

func handle(ctx context.Context, task *asynq.Task) error {
	var in Email
	if err := json.Unmarshal(task.Payload(), &in); err != nil {
		return err
	}
	receipt, err := send(ctx, in)
	if err != nil {
		return err
	}
	output, err := json.Marshal(receipt)
	if err != nil {
		return err
	}
	_, err = task.ResultWriter().Write(output)
	return err
}

func main() {
	redis := asynq.RedisClientOpt{Addr: os.Getenv("REDIS_ADDR")}
	w := asynq.NewServer(redis, asynq.Config{Concurrency: 10})
	mux := asynq.NewServeMux()
	mux.HandleFunc("email", handle)
	if err := w.Start(mux); err != nil {
		log.Fatal(err)
	}
	defer w.Shutdown()

	c := asynq.NewClient(redis)
	defer c.Close()
	input, err := json.Marshal(Email{To: "ann@example.com"})
	if err != nil {
		log.Fatal(err)
	}
	// Without a retention period, the result is deleted when the task finishes.
	job, err := c.Enqueue(asynq.NewTask("email", input),
		asynq.ProcessIn(2*time.Second), asynq.MaxRetry(4), asynq.Retention(time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	receipt, err := await(asynq.NewInspector(redis), job)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(receipt.ID)
}

// await polls, because Asynq has no blocking call for a result.
func await(inspector *asynq.Inspector, job *asynq.TaskInfo) (receipt Receipt, err error) {
	defer inspector.Close()
	for {
		job, err = inspector.GetTaskInfo(job.Queue, job.ID)
		if err != nil {
			return receipt, err
		}
		switch job.State {
		case asynq.TaskStateCompleted:
			return receipt, json.Unmarshal(job.Result, &receipt)
		case asynq.TaskStateArchived:
			return receipt, fmt.Errorf("task %s has failed: %s", job.ID, job.LastErr)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
