package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func init() {
	waits["Ask"] = ask
	commands["answer"] = answer
}

func ask(ctx context.Context, run *work.Run) (string, error) {
	return work.Ask[string](ctx, run, "approve", time.Hour, func(_ context.Context, number uint64) error {
		_, err := fmt.Println(run.ID(), "question", number)
		return err
	})
}

// answer answers a question instead of running a worker. Arguments: a job, a number and the answer.
func answer(ctx context.Context, c *client.Client, args []string) error {
	number, err := strconv.ParseUint(args[1], 10, 64)
	if err != nil {
		return err
	}
	return work.Answer(ctx, c, args[0], number, args[2])
}
