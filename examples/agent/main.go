// Command agent shows durable execution with a human in the loop. An agent runs a step, waits for a
// signal, and runs another step. While it waits it holds no worker, and any worker can resume it.
//
// Start a cluster with `holdfast dev`, then run `go run ./examples/agent`. It exits with 0 if the
// outcome is as expected.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	addrs := flag.String("addrs", "", "comma-separated node addresses (default $HOLDFAST_ADDRS, or those of holdfast dev)")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, strings.Fields(strings.ReplaceAll(*addrs, ",", " "))); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// say prints one line of output, prefixed with who it is from.
func say(who, format string, args ...any) {
	fmt.Printf("%s: %s\n", who, fmt.Sprintf(format, args...))
}

// book is the agent. After the wait it is replayed from the top, and completed steps return their
// recorded results without running again.
func book(ctx context.Context, run *work.Run, task string) (string, error) {
	table, err := work.Do(ctx, run, "find", func(context.Context) (string, error) {
		say("agent", "looks for %s", task)
		return "a table at eight", nil
	})
	if err != nil {
		return "", err
	}
	answer, err := work.OnSignal[string](ctx, run, "answer").Await(ctx)
	if err != nil {
		return "", err
	}
	say("agent", "was told %q, and resumes in attempt %d", answer, run.Attempt())
	return work.Do(ctx, run, "book", func(context.Context) (string, error) {
		say("agent", "books %s", table)
		return table, nil
	})
}

// run submits a task, starts a worker, and answers the agent.
func run(ctx context.Context, addrs []string) error {
	c, err := client.Dial(addrs, client.WithEnvironment())
	if err != nil {
		return err
	}
	defer c.Close()
	job, err := work.Submit(ctx, c, "booking", "a table for two")
	if err != nil {
		return err
	}
	say("caller", "submitted %s", job.ID)

	working, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	w := work.NewWorker(c)
	work.Handle(w, "booking", book)
	go func() { done <- w.Run(working) }()
	err = answer(ctx, c, job.ID)
	stop()
	return errors.Join(err, <-done)
}

// answer plays the human: it sends the signal once the job is suspended.
func answer(ctx context.Context, c *client.Client, id string) error {
	for job, err := range work.Watch(ctx, c, id) {
		if err != nil {
			return err
		}
		if job.Runs.Parked != nil {
			break
		}
	}
	say("person", "sees that it waits, and answers")
	if err := work.Signal(ctx, c, id, "answer", "yes, book it"); err != nil {
		return err
	}
	result, err := work.Await[string](ctx, c, id)
	if err != nil {
		return err
	}
	say("caller", "got %s", result)
	return nil
}
