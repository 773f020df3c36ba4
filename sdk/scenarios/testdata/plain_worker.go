// This worker records and finishes the plain jobs of a release's fixture, so it must keep its calls.
// See README.md.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/work"
	"golang.org/x/sync/errgroup"
)

var shapes = map[string]func(context.Context, *work.Run, any) ([]string, error){
	"sequence":    sequence,
	"map":         finishedMap,
	"open-map":    openMap,
	"overlap":     overlap,
	"nested":      nested,
	"open-nested": openNested,
	"timeout":     timeout,
}

var people = []string{"ann", "bob", "eve"}

func main() {
	c, err := client.Dial(nil)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	w := work.NewWorker(c)
	for shape, handler := range shapes {
		work.Handle(w, "go-"+shape+"-v0", handler)
		work.HandleWith(w, "go-"+shape+"-v1", handler, work.HandlerVersion(1))
	}
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func sequence(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	first, err := step(ctx, run, "first")
	if err != nil {
		return nil, err
	}
	if _, err := work.Timer(ctx, run, "pause", time.Millisecond).Await(ctx); err != nil {
		return nil, err
	}
	second, err := step(ctx, run, "second")
	if err != nil {
		return nil, err
	}
	return thenCharge(ctx, run, first, second)
}

func finishedMap(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	values, err := work.Map(ctx, run, "people", people, 2, func(ctx context.Context, name string) (string, error) {
		return step(ctx, run, name)
	})
	if err != nil {
		return nil, err
	}
	return thenCharge(ctx, run, values...)
}

func openMap(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	return work.Map(ctx, run, "people", people, 2, func(ctx context.Context, name string) (string, error) {
		value, err := step(ctx, run, name)
		if err != nil || name != "bob" {
			return value, err
		}
		return charge(ctx, run)
	})
}

// overlap returns its steps in the order in which they have finished.
func overlap(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	var branches errgroup.Group
	var mu sync.Mutex
	var finished []string
	for _, name := range []string{"slow", "fast"} {
		branches.Go(func() error {
			value, err := step(ctx, run, name)
			mu.Lock()
			defer mu.Unlock()
			finished = append(finished, value)
			return err
		})
	}
	if err := branches.Wait(); err != nil {
		return nil, err
	}
	return thenCharge(ctx, run, finished...)
}

func nested(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	values, err := work.Do(ctx, run, "outer", func(ctx context.Context) ([]string, error) {
		outer, err := effect(ctx, run, "outer")
		if err != nil {
			return nil, err
		}
		inner, err := step(ctx, run, "inner")
		return []string{outer, inner}, err
	})
	if err != nil {
		return nil, err
	}
	return thenCharge(ctx, run, values...)
}

func openNested(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	return work.Do(ctx, run, "outer", func(ctx context.Context) ([]string, error) {
		inner, err := step(ctx, run, "inner")
		if err != nil {
			return nil, err
		}
		return thenCharge(ctx, run, inner)
	})
}

func timeout(ctx context.Context, run *work.Run, _ any) ([]string, error) {
	limited, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	value, err := step(limited, run, "hang")
	if err != nil && limited.Err() != nil {
		value, err = step(ctx, run, "fallback")
	}
	if err != nil {
		return nil, err
	}
	return thenCharge(ctx, run, value)
}

func thenCharge(ctx context.Context, run *work.Run, values ...string) ([]string, error) {
	value, err := charge(ctx, run)
	return append(values, value), err
}

func charge(ctx context.Context, run *work.Run) (string, error) {
	if _, err := work.OnSignal[bool](ctx, run, "go").Await(ctx); err != nil {
		return "", err
	}
	return step(ctx, run, "charge")
}

func step(ctx context.Context, run *work.Run, name string) (string, error) {
	return work.Do(ctx, run, name, func(ctx context.Context) (string, error) { return effect(ctx, run, name) })
}

func effect(ctx context.Context, run *work.Run, name string) (string, error) {
	body, _ := json.Marshal(map[string]string{"job": run.ID(), "name": name, "key": work.IdempotencyKey(ctx)})
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv("SCENARIO_URL"), bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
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
