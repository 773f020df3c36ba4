// This worker records and finishes the workflows of a release's fixture, so it must keep its calls.
// See README.md.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
)

const decades = 50 * 365 * 24 * time.Hour

func main() {
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	w := work.NewWorker(c)
	work.HandleWorkflow(w, "go", order)
	if os.Getenv("SCENARIO_DEPLOYED") != "" {
		work.HandleFailure(w, "go-failed", func(ctx context.Context, run *work.Run, failed work.FailedJob[any]) error {
			_, err := work.Do(ctx, run, "handle", effect(failed.ID, "handle "+failed.Code))
			return err
		}, work.HandlerVersion(1))
	}
	log.Fatal(w.Run(context.Background()))
}

func order(ctx context.Context, run *work.Run, _ any) (finished []string, err error) {
	step := func(ctx context.Context, name string) error {
		value, err := work.Do(ctx, run, name, effect(run.ID(), name))
		finished = append(finished, value)
		return err
	}
	slow := work.Go(ctx, run, func(ctx context.Context) (any, error) { return nil, step(ctx, "slow") })
	fast := work.Go(ctx, run, func(ctx context.Context) (any, error) { return nil, step(ctx, "fast") })
	if _, err := work.All(ctx, slow, fast); err != nil {
		return nil, err
	}
	wait := func(name string, timeout time.Duration) error {
		ctx, cancel := work.WithTimeout(ctx, run, name+" deadline", timeout)
		defer cancel()
		_, err := work.OnSignal[bool](ctx, run, name).Await(ctx)
		return err
	}
	if err := wait("never", 10*time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	if err := step(ctx, "remind"); err != nil {
		return nil, err
	}
	if err := wait("go", decades); err != nil {
		return nil, err
	}
	err = step(ctx, "charge")
	return finished, err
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
