// Command worker shows recovery from a worker crash. It submits ten emails, starts three workers as
// subprocesses, kills one in the middle of a job, and checks that every job completes once. The
// worker itself is in worker.go.
//
// Start a cluster with `holdfast dev`, then run `go run ./examples/worker`. It exits with 0 if the
// outcome is as expected.
//
// With --shop it runs the worker in chaos_target_worker.go instead, which docs/guides/chaos-testing.md tests.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	addrs := flag.String("addrs", "", "comma-separated node addresses (default $HOLDFAST_ADDRS, or those of holdfast dev)")
	name := flag.String("name", "", "internal: run as the worker with this name")
	kind := flag.String("kind", "", "internal: the job kind to handle")
	shop := flag.Bool("shop", false, "run the shop worker, for holdfast break")
	plant := flag.String("plant", "", "with --shop, the bug to plant: no-key, deaf or clock-id")
	flag.Parse()
	if *shop {
		if err := runShop(*plant); err != nil {
			log.Fatal(err)
		}
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx, *addrs, *name, *kind); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, addrs, name, kind string) error {
	c, err := client.Dial(strings.Fields(strings.ReplaceAll(addrs, ",", " ")), client.WithEnvironment())
	if err != nil {
		return err
	}
	defer c.Close()
	if name != "" {
		return sendAll(ctx, c, name, kind)
	}
	if os.Getenv("HOLDFAST_CHECK") != "" { // `holdfast job check` needs only a worker
		return sendAll(ctx, c, "checked", "email")
	}
	return scenario(ctx, c, addrs)
}

// say prints one line of output, prefixed with who it is from.
func say(who, format string, args ...any) {
	fmt.Printf("%s: %s\n", who, fmt.Sprintf(format, args...))
}

type email struct{ To string }

// The number of jobs and of workers.
const emails, workers = 10, 3

// scenario submits the emails, runs the workers, and checks the outcome.
func scenario(ctx context.Context, c *client.Client, addrs string) error {
	// A unique kind keeps the workers from claiming unrelated jobs.
	kind := "email-" + rand.Text()[:6]
	var ids []string
	for i := range emails {
		id := fmt.Sprintf("%s-%d", kind, i+1)
		if _, err := work.Submit(ctx, c, kind, email{To: "ada"}, work.ID(id)); err != nil {
			return err
		}
		ids = append(ids, id)
	}
	say("main", "submitted %d emails", emails)

	pool, err := startPool(ctx, workers, "--addrs", addrs, "--kind", kind)
	if err != nil {
		return err
	}
	defer pool.kill()
	victim, interrupted, err := pool.killBusyWorker(ctx)
	if err != nil {
		return err
	}
	say("main", "killed %s while it was sending %s", victim, interrupted)
	for _, id := range ids {
		if _, err := work.Await[string](ctx, c, id); err != nil {
			return err
		}
	}
	if err := verify(ctx, c, ids, victim, interrupted); err != nil {
		return err
	}
	return pool.stop()
}

// verify checks in the event logs that every email was sent and completed once, and that another
// worker finished the interrupted one.
func verify(ctx context.Context, c *client.Client, ids []string, victim, interrupted string) error {
	for _, id := range ids {
		record, err := c.GetProcess(ctx, id)
		if err != nil {
			return err
		}
		page, err := c.EventsAfter(ctx, id, 0, registry.PageRequest{})
		if err != nil {
			return err
		}
		var types []string
		for _, event := range page.Items {
			if !strings.HasPrefix(event.ReplayKey, "work.note:") { // a slow worker also stores the start of a step
				types = append(types, event.EventType)
			}
		}
		if !slices.Equal(types, []string{work.EventStep, registry.EventCompleted}) {
			return fmt.Errorf("%s is %s, and its log has %v", id, record.Status.State, types)
		}
		if id != interrupted {
			continue
		}
		starter, finisher := record.FirstStarted.Owner.OwnerID, string(record.Status.AwaitOutput.Value)
		if starter != victim || finisher == fmt.Sprintf("%q", victim) {
			return fmt.Errorf("%s was started by %s and finished by %s", id, starter, finisher)
		}
		say("main", "%s was started by %s and finished by %s", id, starter, strings.Trim(finisher, `"`))
	}
	say("main", "all %d emails were sent and completed, each once", len(ids))
	return nil
}
