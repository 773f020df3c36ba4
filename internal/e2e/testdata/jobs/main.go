// This worker runs jobs with large values, trees, streams and keys. The journals in released/COMMIT.jobs.zip
// come from these handlers.
//
// Arguments: the worker's name and an address. The worker "recorder" also submits the jobs. It prints
// the name of each step of a report that it runs.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

// largeBytes is more than a value in the replicated state may have.
const largeBytes = 2 << 20

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Dial(os.Args[2:3])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if os.Args[1] == "recorder" {
		if err := submit(ctx, c); err != nil {
			log.Fatal(err)
		}
	}
	w := work.NewWorker(c, work.WithWorkerID(os.Args[1]))
	work.Handle(w, "order", order)
	work.Handle(w, "report", report)
	work.Handle(w, "echo", func(_ context.Context, _ *work.Run, input string) (string, error) { return input, nil })
	work.Handle(w, "approval", func(ctx context.Context, run *work.Run, _ any) (string, error) {
		return work.OnSignal[string](ctx, run, "approve").Await(ctx)
	})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func submit(ctx context.Context, c *client.Client) error {
	var errs []error
	add := func(kind, id string, input any, options ...work.Option) {
		_, err := work.Submit(ctx, c, kind, input, append(options, work.ID(id))...)
		errs = append(errs, err)
	}
	add("order", "order-17", map[string]int{"amount": 5}, work.Label("tenant", "acme"))
	add("order", "order-18", map[string]int{"amount": 0}, work.Label("tenant", "acme"))
	add("echo", "large", strings.Repeat("e", largeBytes))
	add("echo", "odd", "nul \x00 <é>")
	add("report", "report", strings.Repeat("r", largeBytes), work.Serial("reports"))
	add("echo", "after-report", "next", work.Serial("reports"))
	add("idle", "unique", nil, work.Unique("key"))
	add("idle", "debounced", nil, work.Debounce("key", time.Hour))
	return errors.Join(errs...)
}

// order leaves rows in every table of the archive, and for each query of the manual.
func order(ctx context.Context, run *work.Run, input map[string]int) (string, error) {
	if input["amount"] == 0 {
		return "", work.Fail("empty", errors.New("nothing to charge"))
	}
	if run.Attempt() == 1 {
		return "", work.Retry(0, work.Code("flaky", errors.New("try again")))
	}
	if err := run.Progress("charging"); err != nil {
		return "", err
	}
	declined := false
	_, err := work.Do(ctx, run, "charge", func(context.Context) (int, error) {
		if !declined {
			declined = true
			return 0, work.Code("declined", errors.New("try again"))
		}
		return input["amount"], nil
	}, work.StepBackoff(time.Millisecond, time.Millisecond))
	if err != nil {
		return "", err
	}
	return work.Spawn[string](ctx, run, "receipt", "echo", "sent").Await(ctx)
}

// report has a large input, a large step result and a stream, and waits for a child.
func report(ctx context.Context, run *work.Run, input string) (string, error) {
	step := func(name, result string) (string, error) {
		return work.Do(ctx, run, name, func(ctx context.Context) (string, error) {
			fmt.Println(name)
			_, err := io.WriteString(work.Stream(ctx, run, "log"), name+";")
			return result, err
		})
	}
	rendered, err := step("render", strings.ToUpper(input))
	if err != nil {
		return "", err
	}
	approver, err := work.Spawn[string](ctx, run, "approval", "approval", nil).Await(ctx)
	if err != nil {
		return "", err
	}
	return step("send", input+rendered+approver)
}
