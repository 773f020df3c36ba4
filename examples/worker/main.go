// Command worker shows work that moves on. It submits ten emails, starts three
// workers, each a process of its own, kills one of them while it sends, and
// looks what became of the emails in the end.
//
// Start a cluster with `holdfast dev`, then `go run ./examples/worker`.
// It exits with 0 if everything went as it says. What a worker is made of is in
// work.go. With --shop it is the worker of shop.go, which docs/guides/chaos-testing.md breaks.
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
	addrs := flag.String("addrs", "", "addresses of nodes of the cluster (default $HOLDFAST_ADDRS, else those of holdfast dev)")
	name := flag.String("name", "", "internal: be the worker of this name")
	kind := flag.String("kind", "", "internal: the kind of the emails")
	shop := flag.Bool("shop", false, "be the worker of a shop, for holdfast break")
	plant := flag.String("plant", "", "with --shop, a fault to make: no-key, deaf or clock-id")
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
	return story(ctx, c, addrs)
}

// say prints a line of the story.
func say(who, format string, args ...any) {
	fmt.Printf("%s: %s\n", who, fmt.Sprintf(format, args...))
}

type email struct{ To string }

// The size of the story.
const emails, workers = 10, 3

// story submits the emails, has them sent, and judges what was done.
func story(ctx context.Context, c *client.Client, addrs string) error {
	// A kind of its own, so that the workers find nothing else.
	kind := "email-" + rand.Text()[:6]
	var ids []string
	for i := range emails {
		id := fmt.Sprintf("%s-%d", kind, i+1)
		if _, err := work.Submit(ctx, c, kind, email{To: "ada"}, work.ID(id)); err != nil {
			return err
		}
		ids = append(ids, id)
	}
	say("story", "submitted %d emails", emails)

	team, err := startTeam(ctx, workers, "--addrs", addrs, "--kind", kind)
	if err != nil {
		return err
	}
	defer team.kill()
	victim, interrupted, err := team.killOneThatSends(ctx)
	if err != nil {
		return err
	}
	say("story", "killed %s while it sent %s", victim, interrupted)
	for _, id := range ids {
		if _, err := work.Await[string](ctx, c, id); err != nil {
			return err
		}
	}
	if err := judge(ctx, c, ids, victim, interrupted); err != nil {
		return err
	}
	return team.end()
}

// judge looks into the logs: every email was sent and completed once, and the
// one that was interrupted by somebody else than who began it.
func judge(ctx context.Context, c *client.Client, ids []string, victim, interrupted string) error {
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
			types = append(types, event.EventType)
		}
		if !slices.Equal(types, []string{work.EventStep, registry.EventCompleted}) {
			return fmt.Errorf("%s is %s, and its log has %v", id, record.Status.State, types)
		}
		if id != interrupted {
			continue
		}
		began, ended := record.FirstStarted.Owner.OwnerID, string(record.Status.AwaitOutput.Value)
		if began != victim || ended == fmt.Sprintf("%q", victim) {
			return fmt.Errorf("%s was begun by %s and ended by %s", id, began, ended)
		}
		say("story", "%s was begun by %s and ended by %s", id, began, strings.Trim(ended, `"`))
	}
	say("story", "all %d emails were sent and completed, each once", len(ids))
	return nil
}
