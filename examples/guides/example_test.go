// Package guides_test holds the Go snippets of the manual as runnable examples. They use the
// in-memory registry, which takes the place of a client returned by client.Dial.
package guides_test

import (
	"context"
	"fmt"
	"log"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func Example_pagination() {
	ctx, c := context.Background(), memory.New()
	submit(ctx, c, "email", "ann", work.ID("email-1"))
	submit(ctx, c, "email", "bob", work.ID("email-2"))

	filter := registry.ProcessListFilter{Kind: "email", Status: registry.StatusAny}
	list := func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return c.ListProcesses(ctx, filter, page)
	}
	for record, err := range registry.Each(ctx, list) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(record.ID, record.Status.State)
	}
	// Output:
	// email-1 running
	// email-2 running
}

// Watches need a cluster, so this example is only compiled.
func Example_watches() {
	_ = func(ctx context.Context, c *client.Client) error {
		output, err := c.AwaitTerminal(ctx, "job-7")
		if err != nil {
			return err
		}
		fmt.Println(output.Kind)
		for event, err := range c.WatchEvents(registry.EventWatch{ProcessID: "job-8"}).All(ctx) {
			if err != nil {
				return err
			}
			fmt.Println(event.Sequence, event.EventType)
		}
		return nil
	}
}

// submit submits a job and returns its ID.
func submit(ctx context.Context, r registry.Registry, kind string, input any, opts ...work.Option) string {
	job, err := work.Submit(ctx, r, kind, input, opts...)
	if err != nil {
		log.Fatal(err)
	}
	return job.ID
}
