// This is the old client of the locks workload, which the harness builds against 0.6.0. It increments
// the counter as a worker does, with the same input and output, until it is terminated.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// options has some fields of worker.Options.
var options struct {
	Name  string
	Addrs []string
	Began time.Time
}

func main() {
	check(json.NewDecoder(os.Stdin).Decode(&options))
	c, err := client.Dial(options.Addrs, client.WithAttemptTimeout(time.Second))
	check(err)
	for {
		increment(context.Background(), c)
		time.Sleep(200 * time.Millisecond)
	}
}

func increment(ctx context.Context, c *client.Client) {
	lease, err := client.Lock(ctx, c, "counter", 2*time.Second)
	check(err)
	defer lease.Release(ctx)
	// hold is a history.Hold.
	hold := map[string]any{"process": "counter", "worker": options.Name, "token": lease.Fence().FencingToken, "use": "polled", "began_ns": nowNs()}
	defer func() {
		hold["looked_ns"] = nowNs()
		if lease.Err() == nil {
			hold["held_ns"] = hold["looked_ns"]
		}
		check(json.NewEncoder(os.Stdout).Encode(map[string]any{"hold": hold}))
	}()
	last, err := c.RecentEvents(ctx, "counter", 1, registry.PageRequest{})
	if err != nil {
		return
	}
	if len(last.Items) > 0 {
		hold["read"] = last.Items[0].Sequence
	}
	time.Sleep(20 * time.Millisecond)
	if result, err := lease.AppendEvent(ctx, registry.ProcessEventAppendRequest{EventType: "increment", Payload: registry.JSON("{}")}); err == nil {
		hold["wrote"] = result.Event.Sequence
	}
}

func nowNs() int64 { return time.Now().UnixNano() - options.Began.UnixNano() }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
