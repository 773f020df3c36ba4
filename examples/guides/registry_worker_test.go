package guides_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

func registerImport(ctx context.Context, c registry.Registry, id string) error {
	// region register
	anyPayload := registry.JSON(`{}`) // a JSON Schema
	wake := &registry.WakeSpec{Input: registry.Selector{Kind: registry.SelectPayload}}
	_, err := c.RegisterProcess(ctx, registry.ProcessRegistration{
		ID:          id,
		Identity:    registry.ProcessIdentity{Kind: "import"},
		Input:       registry.ProcessInput{Kind: registry.InputExternal},
		Disposition: registry.Rerunnable,      // another worker may take over
		Fencing:     registry.FencingRequired, // only the lease holder may complete it
		WakeTarget:  &registry.SessionScope{SessionID: "chat-1"},
		EventTypes: []registry.ProcessEventType{
			{Name: "row", PayloadSchema: anyPayload, Semantics: registry.EventSemanticsSpec{Wake: wake}},
			{Name: "signal.approve", PayloadSchema: anyPayload},
		},
	})
	// endregion
	return err
}

// region worker
func runImport(ctx context.Context, c registry.Registry, id string) error {
	lease, err := client.Claim(ctx, c, id, client.LocalOwner("worker-1"), 30*time.Second, client.WithReclaim())
	if err != nil {
		return err // a *client.BusyError if another owner holds the lease
	}
	defer lease.Release(ctx)
	for n := 1; n <= 2; n++ {
		if _, err := lease.AppendEvent(lease.Context(), rowEvent(n)); err != nil {
			return err
		}
	}
	result := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`{"rows":2}`)}
	return lease.CompleteAndRelease(ctx, result)
}

func rowEvent(n int) registry.ProcessEventAppendRequest {
	return registry.ProcessEventAppendRequest{
		EventType: "row",
		Payload:   fmt.Appendf(nil, `"imported row %d"`, n),
		Replay:    &registry.Replay{Key: fmt.Sprint("row-", n)},
	}
}

// endregion

func showStaleOwner(ctx context.Context, c registry.Registry, id string) error {
	// region stale
	stalled, err := c.ClaimProcessLease(ctx, id, client.LocalOwner("worker-0"), 0)
	if err != nil {
		return err
	}
	if err := runImport(ctx, c, id); err != nil {
		return err
	}
	_, err = c.AppendEvent(ctx, id, rowEvent(3), stalled.Acquired.Fence())
	fmt.Println(registry.CodeOf(err))
	// endregion
	return nil
}

func showGrants(ctx context.Context, c registry.Registry, id string) error {
	chat := registry.SessionScope{SessionID: "chat-1"}
	if _, err := c.GrantHandle(ctx, chat, id, registry.ProcessHandleDescriptor{}); err != nil {
		return err
	}
	grants, err := c.ListHandleGrants(ctx, chat, registry.PageRequest{})
	if err != nil {
		return err
	}
	for _, grant := range grants.Items {
		fmt.Println(grant.Record.ID, grant.Record.Status.State)
	}
	return nil
}

func showWakes(ctx context.Context, c registry.Registry, id string) error {
	// region wakes
	wakes, err := c.WakeEventsAfter(ctx, id, 0, registry.PageRequest{})
	if err != nil {
		return err
	}
	for _, event := range wakes.Items {
		fmt.Println(event.Semantics.Wake.Input)
		if err := c.AckWake(ctx, id, event.Sequence); err != nil {
			return err
		}
	}
	// endregion
	return nil
}

func Example_registryWorker() {
	ctx, c := context.Background(), memory.New()
	type section = func(context.Context, registry.Registry, string) error
	// The second showWakes prints nothing, because the first has acknowledged them.
	for _, run := range []section{registerImport, showStaleOwner, showGrants, showWakes, showWakes} {
		if err := run(ctx, c, "import-2"); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// Fenced
	// import-2 completed
	// imported row 1
	// imported row 2
}

func awaitApproval(ctx context.Context, c *memory.Registry, lease *client.Lease, id string) error {
	wait := registry.WaitState{Kind: registry.WaitSignal, Name: "approve", EventType: "signal.approve", Ordinal: 1}
	if _, err := lease.SetProcessWait(ctx, wait); err != nil {
		return err
	}
	if _, err := c.AwaitEvent(lease.Context(), id, "signal.approve", 0); err != nil {
		return err
	}
	_, err := lease.ClearProcessWait(ctx)
	return err
}

func TestRegistryWorker_Wait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c, id := t.Context(), memory.New(), "import-2"
		check(t, registerImport(ctx, c, id))
		lease := must(client.Claim(ctx, c, id, client.LocalOwner("worker-1"), time.Minute))
		defer lease.Release(ctx)
		done := make(chan error, 1)
		go func() { done <- awaitApproval(ctx, c, lease, id) }()
		synctest.Wait()
		if must(c.GetProcess(ctx, id)).Wait == nil {
			t.Error("the record shows no wait")
		}

		approval := registry.ProcessEventAppendRequest{EventType: "signal.approve", Payload: registry.JSON(`true`)}
		must(c.AppendEvent(ctx, id, approval, nil))
		check(t, <-done)
		if must(c.GetProcess(ctx, id)).Wait != nil {
			t.Error("the wait was not cleared")
		}
	})
}

func sweepImports(ctx context.Context, c registry.Registry) error {
	// region sweep
	for record, err := range registry.Each(ctx, c.ListNonTerminal) {
		if err != nil {
			return err
		}
		if record.Identity.Kind != "import" || record.AbandonRequest != nil {
			continue
		}
		err = runImport(ctx, c, record.ID)
		if _, busy := errors.AsType[*client.BusyError](err); err != nil && !busy {
			log.Printf("%s: %v", record.ID, err)
		}
	}
	// endregion
	return nil
}

func TestRegistryWorker_Sweep(t *testing.T) {
	ctx, c := t.Context(), memory.New()
	for id, ttlMs := range map[string]uint64{"busy": registry.MaxLeaseTTLMs, "expired": 0} {
		check(t, registerImport(ctx, c, id))
		claim := must(c.ClaimProcessLease(ctx, id, client.LocalOwner("worker-0"), ttlMs))
		must(c.AppendEvent(ctx, id, rowEvent(1), claim.Acquired.Fence()))
	}

	check(t, sweepImports(ctx, c))

	if left := must(registry.Collect(ctx, c.ListNonTerminal)); len(left) != 1 || left[0].ID != "busy" {
		t.Errorf("the sweep left %+v, want only the process with a live lease", left)
	}
	if rows := must(c.CountEventsThrough(ctx, "expired", "row", 100)); rows != 2 {
		t.Errorf("the recovered process has %d rows, want 2", rows)
	}
}
