package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// Register a process, acquire its lease, append a fenced event, and complete the process. This
// example needs a running cluster, such as the one that `holdfast dev` starts.
func Example() {
	c, err := client.Dial([]string{"127.0.0.1:7400", "127.0.0.1:7401", "127.0.0.1:7402"},
		client.WithRetryTimeout(5*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	_, err = c.RegisterProcess(ctx, registry.ProcessRegistration{
		ID:          "job-1",
		Input:       registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`{"file":"a.csv"}`)},
		Disposition: registry.Rerunnable,
		Identity:    registry.ProcessIdentity{Kind: "import"},
		EventTypes:  []registry.ProcessEventType{{Name: "row.imported", PayloadSchema: registry.JSON(`{"type":"object"}`)}},
		Fencing:     registry.FencingRequired,
	})
	if err != nil {
		log.Fatal(err)
	}
	lease, err := c.Claim(ctx, "job-1", client.LocalOwner("worker-1"), 30*time.Second)
	var busy *client.BusyError
	if errors.As(err, &busy) {
		log.Fatalf("%s holds the lease", busy.Holder.Owner.OwnerID)
	} else if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(ctx)
	work := lease.Context()

	_, err = lease.AppendEvent(work, registry.ProcessEventAppendRequest{
		EventType: "row.imported",
		Payload:   registry.JSON(`{"row":1}`),
		Replay:    &registry.Replay{Key: "row-1"},
	})
	switch {
	case errors.Is(err, client.ErrLeaseLost):
		log.Fatal("somebody else may take over: stop working")
	case errors.Is(err, registry.ErrOutcomeUnknown):
		log.Print("perhaps stored; under the same replay key it may be sent again")
	case err != nil:
		log.Fatal(err)
	}
	output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`{"rows":1}`)}
	if _, err := lease.CompleteProcess(work, output); err != nil {
		log.Fatal(err)
	}

	for record, err := range c.AllProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(record.ID, record.Status.State)
	}
}

// A lease is taken over only from a holder that is provably dead. This example uses the in-memory
// registry; the same code works on a cluster.
func ExampleClaimOrReclaim() {
	ctx, r := context.Background(), memory.New()
	input := registry.ProcessInput{Kind: registry.InputExternal}
	if _, err := r.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: "job-1", Input: input, Disposition: registry.Rerunnable, Identity: registry.DeriveIdentity(input)}); err != nil {
		log.Fatal(err)
	}
	for _, name := range []string{"worker-1", "worker-2"} {
		outcome, err := client.ClaimOrReclaim(ctx, r, "job-1", client.LocalOwner(name), 30_000)
		if err != nil {
			log.Fatal(err)
		}
		if outcome.Busy != nil {
			// Both run in this very process, so the holder is alive.
			fmt.Println(name, "leaves it to", outcome.Busy.Owner.OwnerID)
			continue
		}
		fmt.Println(name, "has fencing token", outcome.Acquired.FencingToken)
	}
	// Output:
	// worker-1 has fencing token 1
	// worker-2 leaves it to worker-1
}

// Wait for one process to finish, then stream the events of another.
func ExampleClient_AwaitTerminal() {
	_ = func(ctx context.Context, c *client.Client) error {
		output, err := c.AwaitTerminal(ctx, "job-7") // until it has ended, through any failover
		if err != nil {
			return err
		}
		fmt.Println(output.Kind)
		for event, err := range c.WatchEvents(registry.EventWatch{ProcessID: "job-8"}).All(ctx) {
			if err != nil {
				return err
			}
			fmt.Println(event.Sequence, event.EventType) // history first, then what happens: in order, each once
		}
		return nil
	}
}

// Maintain a projection: start the watch, list the existing processes, then apply changes.
func ExampleClient_WatchChanges() {
	_ = func(ctx context.Context, c *client.Client, project func(processID string) error) error {
		changes := c.WatchChanges(registry.ChangeCursor{})
		defer changes.Close()
		if _, err := changes.Begin(ctx); err != nil { // from here on nothing is missed
			return err
		}
		for record, err := range c.AllProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}) {
			if err != nil {
				return err
			} else if err := project(record.ID); err != nil {
				return err
			}
		}
		for change, err := range changes.All(ctx) {
			if err != nil {
				return err // Compacted: begin anew
			} else if err := project(change.ProcessID); err != nil { // reads the process
				return err
			}
		}
		return nil
	}
}

// Match errors by their sentinel, never by their text.
func Example_errorHandling() {
	c := memory.New() // a client returns the same errors

	output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`true`)}
	_, err := c.CompleteProcess(context.Background(), "job-404", output, nil)
	switch {
	case err == nil:
		fmt.Println("completed")
	case errors.Is(err, registry.ErrNotFound):
		fmt.Println("no such process:", registry.AsError(err).Fields.ProcessID)
	case !registry.IsDefinite(err):
		fmt.Println("outcome unknown: the write may have been applied")
	default:
		fmt.Println("not applied:", err)
	}
	// Output: no such process: job-404
}
