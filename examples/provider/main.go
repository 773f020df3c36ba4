// Command provider calls a slow service from three workers. They could make thirty calls at
// once, and the service takes five. One limit in the cluster keeps them to that.
//
// Start a cluster with `holdfast dev`, then `go run ./examples/provider`.
// It exits with 0 if everything went as it says.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const callsAtOnce = 5

// calls has a place for each call that the service takes at the same time.
var calls = make(chan struct{}, callsAtOnce)

// summarize stands for the call to the service. It knows nothing of limits.
func summarize(_ context.Context, _ *work.Run, text string) (string, error) {
	select {
	case calls <- struct{}{}:
		defer func() { <-calls }()
	default:
		return "", work.Fail("too_many_calls", errors.New("the provider has refused the call"))
	}
	time.Sleep(200 * time.Millisecond)
	return "summary of " + text, nil
}

func main() {
	addrs := flag.String("addrs", "", "addresses of nodes of the cluster (default $HOLDFAST_ADDRS, else those of holdfast dev)")
	flag.Parse()
	if err := run(strings.Fields(strings.ReplaceAll(*addrs, ",", " "))); err != nil {
		log.Fatal(err)
	}
}

func run(addrs []string) error {
	c, err := client.Dial(addrs, client.WithEnvironment())
	if err != nil {
		return err
	}
	defer c.Close()
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()

	// The same as `holdfast limit set provider --running 5`.
	if err := c.SetLimit(ctx, registry.LimitTarget{Key: "provider"}, registry.Limit{Running: new(uint64(callsAtOnce))}); err != nil {
		return err
	}
	jobs := make([]work.Job, 30)
	for i := range jobs {
		if jobs[i], err = work.Submit(ctx, c, "summary", fmt.Sprint("text ", i), work.LimitKeys("provider")); err != nil {
			return err
		}
	}
	fmt.Printf("submitted %d jobs under a limit of %d\n", len(jobs), callsAtOnce)
	for range 3 {
		w := work.NewWorker(c, work.WithConcurrency(10))
		work.Handle(w, "summary", summarize)
		workers.Go(func() {
			if err := w.Run(ctx); err != nil {
				log.Print(err)
			}
		})
	}
	for _, job := range jobs {
		if _, err := work.Await[string](ctx, c, job.ID); err != nil {
			return err
		}
	}
	fmt.Println("three workers did them all, and the provider refused no call")
	return nil
}
