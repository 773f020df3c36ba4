// This worker runs a workflow that pays in a branch, while it awaits a timer and a child.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

var omitsKey = flag.Bool("no-key", false, "pay without an idempotency key")

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(c, work.WithLeaseTTL(2*time.Second), work.WithDrainTimeout(time.Second))
	work.HandleWorkflow(w, "invoice", invoice)
	work.HandleWorkflow(w, "report", func(context.Context, *work.Run, any) (any, error) { return "written", nil })
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func invoice(ctx context.Context, run *work.Run, _ any) ([]any, error) {
	payment := work.Go(ctx, run, func(ctx context.Context) (any, error) {
		return work.Do(ctx, run, "charge", func(ctx context.Context) (any, error) { return "paid", charge(ctx, run.ID()) })
	})
	if _, err := work.Timer(ctx, run, "pause", 300*time.Millisecond).Await(ctx); err != nil {
		return nil, err
	}
	return work.All(ctx, payment, work.Spawn[any](ctx, run, "report", "report", nil))
}

func charge(ctx context.Context, job string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("HOLDFAST_EFFECTS")+"/charge?job="+url.QueryEscape(job), nil)
	if err != nil {
		return err
	}
	if !*omitsKey {
		request.Header.Set("Idempotency-Key", work.IdempotencyKey(ctx))
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}
