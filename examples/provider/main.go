// Command provider shows a concurrency limit shared by three workers. Together they could make
// thirty concurrent calls to a service that accepts five, and one limit in the cluster holds them
// to five.
//
// Start a cluster with `holdfast dev`, then run `go run ./examples/provider`. It exits with 0 if
// the outcome is as expected.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const maxConcurrent = 5

// calls is a semaphore that models the service's capacity.
var calls = make(chan struct{}, maxConcurrent)

// summarize simulates the call to the service. It needs no knowledge of the limit.
func summarize(_ context.Context, _ *work.Run, text string) (string, error) {
	select {
	case calls <- struct{}{}:
		defer func() { <-calls }()
	default:
		return "", work.Fail("too_many_calls", errors.New("the provider rejected the call"))
	}
	time.Sleep(200 * time.Millisecond)
	return "summary of " + text, nil
}

func newWorker(c *client.Client) *work.Worker {
	w := work.NewWorker(c, work.WithConcurrency(10))
	work.HandleWith(w, "summary", summarize, work.Checkable())
	return w
}

func main() {
	addrs := flag.String("addrs", "", "comma-separated node addresses (default $HOLDFAST_ADDRS, or those of holdfast dev)")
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
	if os.Getenv("HOLDFAST_CHECK") != "" { // `holdfast job check` needs only a worker
		return newWorker(c).Run(context.Background())
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()

	// The same as `holdfast limit set provider --concurrency 5`.
	if err := c.SetLimit(ctx, registry.LimitTarget{Key: "provider"}, registry.Limit{Running: new(uint64(maxConcurrent))}); err != nil {
		return err
	}
	jobs := make([]work.Job, 30)
	for i := range jobs {
		if jobs[i], err = work.Submit(ctx, c, "summary", fmt.Sprint("text ", i), work.LimitKeys("provider")); err != nil {
			return err
		}
	}
	fmt.Printf("submitted %d jobs under a limit of %d\n", len(jobs), maxConcurrent)
	for range 3 {
		w := newWorker(c)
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
	fmt.Println("three workers completed them, and the provider rejected no call")
	return nil
}
