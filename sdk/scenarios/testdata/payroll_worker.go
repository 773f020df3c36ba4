// This worker has a payroll that handles the failures of its steps and fails at its end, and a saga.
// It records and finishes the workflows of releases' fixtures, so it must keep its calls.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	w := work.NewWorker(c)
	work.HandleWorkflow(w, os.Getenv("SCENARIO_KIND"), payroll)
	work.HandleWorkflow(w, os.Getenv("SCENARIO_KIND")+"-saga", saga)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// person is a struct, so that the map's entries have a digest which those of 0.5.0 lack.
type person struct{ Name string }

func payroll(ctx context.Context, run *work.Run, _ any) ([]bool, error) {
	succeeds := func(ctx context.Context, name string) bool {
		_, err := work.Do(ctx, run, name, effect(run.ID(), name))
		return err == nil
	}
	paid, err := work.Map(ctx, run, "people", []person{{"ann"}, {"bob"}, {"eve"}}, 1, func(ctx context.Context, p person) (bool, error) {
		return succeeds(ctx, p.Name), nil
	})
	if err != nil {
		return nil, err
	}
	if _, err := work.OnSignal[bool](ctx, run, "go").Await(ctx); err != nil {
		return nil, err
	}
	if _, err := work.Timer(ctx, run, "pause", time.Millisecond).Await(ctx); err != nil {
		return nil, err
	}
	if !succeeds(ctx, "card") {
		succeeds(ctx, "invoice")
	}
	succeeds(ctx, "report")
	if slices.Contains(paid, false) {
		return nil, work.Fail("partial", nil)
	}
	return paid, nil
}

// saga refunds even if its undo fails.
func saga(ctx context.Context, run *work.Run, _ any) (any, error) {
	step := func(ctx context.Context, name string) error {
		_, err := work.Do(ctx, run, name, effect(run.ID(), name))
		return err
	}
	if err := step(ctx, "pay"); err != nil {
		return nil, err
	}
	_, err := work.OnSignal[bool](ctx, run, "go").Await(ctx)
	if err == nil {
		err = step(ctx, "ship")
	}
	if err != nil {
		_ = step(context.WithoutCancel(ctx), "undo")
		_ = step(context.WithoutCancel(ctx), "refund")
	}
	return nil, err
}

func effect(job, name string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		body, _ := json.Marshal(map[string]string{"job": job, "name": name, "key": work.IdempotencyKey(ctx)})
		response, err := http.Post(os.Getenv("SCENARIO_URL"), "application/json", bytes.NewReader(body))
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		var reply struct{ Value, Code string }
		err = json.NewDecoder(response.Body).Decode(&reply)
		if reply.Code != "" {
			return "", work.Fail(reply.Code, nil)
		}
		return reply.Value, err
	}
}
