// This worker builds only against releases up to 0.7.0. The journals in released/COMMIT.journals.zip come
// from these handlers, so their steps and waits must stay as they are.
//
// Arguments: the worker's name ("first" or "second"), an address, the kind of the jobs, and the call
// for uniquely named steps ("Step" or "Do"). It prints the job and the label of each step it runs.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

type (
	stepFunc func(ctx context.Context, run *work.Run, name string, fn func(context.Context) (string, error)) (string, error)
	waitFunc func(ctx context.Context, run *work.Run) (string, error)
)

var (
	name     = os.Args[1]
	steps    = map[string]stepFunc{"Step": work.Step[string], "Do": do}
	waits    = map[string]waitFunc{"Sleep": sleep, "WaitFor": waitFor, "AwaitChild": awaitChild, "Ask": ask}
	commands = map[string]func(ctx context.Context, c *client.Client, args []string) error{"first": runWorker, "second": runWorker, "answer": answer}
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Dial(os.Args[2:3])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := commands[name](ctx, c, os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func runWorker(ctx context.Context, c *client.Client, args []string) error {
	kind, unique := args[0], steps[args[1]]
	w := work.NewWorker(c, work.WithWorkerID(name), work.WithDrainTimeout(0))
	work.Handle(w, kind, func(ctx context.Context, run *work.Run, wait string) ([]string, error) {
		return order(ctx, run, unique, waits[wait])
	})
	if name == "second" {
		work.Handle(w, kind+"-child", func(context.Context, *work.Run, any) (string, error) { return "child", nil })
	}
	return w.Run(ctx)
}

// order runs steps before and after a wait, and returns every value that it got. The value of a step
// names the worker that ran it, and has characters that the releases escape.
func order(ctx context.Context, run *work.Run, unique stepFunc, wait waitFunc) ([]string, error) {
	step := func(call stepFunc, stepName, label string) func() (string, error) {
		return func() (string, error) {
			return call(ctx, run, stepName, func(context.Context) (string, error) {
				fmt.Println(run.ID(), label)
				return fmt.Sprintf("%s <%s>", label, name), nil
			})
		}
	}
	var values []string
	for _, next := range []func() (string, error){
		step(work.Step[string], "item", "item-1"),
		step(work.Step[string], "item", "item-2"),
		step(unique, "charge/card", "charge"),
		step(work.Step[string], "item", "item-3"),
		func() (string, error) { return wait(ctx, run) },
		step(work.Step[string], "item", "item-4"),
		step(unique, "ship", "ship"),
	} {
		value, err := next()
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}

// sleep finishes in time only if the second worker uses the deadline that the first one recorded.
func sleep(ctx context.Context, run *work.Run) (string, error) {
	if name == "second" {
		return "slept", work.Sleep(ctx, run, time.Hour)
	}
	if err := work.Sleep(ctx, run, 500*time.Millisecond); err != nil {
		return "", err
	}
	<-ctx.Done() // The test was slow to stop this worker. Leave the rest to the second one.
	return "", context.Cause(ctx)
}

// waitFor takes one signal before the handover and one after it.
func waitFor(ctx context.Context, run *work.Run) (string, error) {
	early, err := work.WaitFor[string](ctx, run, "approve")
	if err != nil {
		return "", err
	}
	late, err := work.WaitFor[string](ctx, run, "approve")
	return early + " " + late, err
}

// awaitChild records the result of one child before the handover, and of another after it.
func awaitChild(ctx context.Context, run *work.Run) (string, error) {
	early, err := work.AwaitChild[string](ctx, run, "finished-child")
	if err != nil {
		return "", err
	}
	late, err := work.AwaitChild[string](ctx, run, run.ID()+"-child")
	return early + " " + late, err
}

func do(ctx context.Context, run *work.Run, name string, fn func(context.Context) (string, error)) (string, error) {
	return work.Do(ctx, run, name, fn)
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
