package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// A lease is a distributed lock. Every new holder gets a higher fencing token, so an external
// resource can reject the writes of a holder that has been superseded.
func ExampleClient_Claim() {
	c, stop := dialExampleNode() // client.Dial, with a node started for this example
	defer stop()
	ctx := context.Background()
	input := registry.ProcessInput{Kind: registry.InputExternal}
	if _, err := c.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: "lock-1", Input: input, Disposition: registry.Rerunnable, Identity: registry.DeriveIdentity(input)}); err != nil {
		log.Fatal(err)
	}

	ann, bob := client.LocalOwner("ann"), client.LocalOwner("bob")
	first, err := c.Claim(ctx, "lock-1", ann, 30*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	_, err = c.Claim(ctx, "lock-1", bob, 30*time.Second)
	if busy, ok := errors.AsType[*client.BusyError](err); ok {
		fmt.Println("held by", busy.Holder.Owner.OwnerID)
	}

	if err := first.Release(ctx); err != nil {
		log.Fatal(err)
	}
	second, err := c.Claim(ctx, "lock-1", bob, 30*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer second.Release(ctx)

	// The resource checks the token that comes with each write.
	for _, token := range []uint64{first.Fence().FencingToken, second.Fence().FencingToken} {
		status, err := c.CheckFence(ctx, "lock-1", token)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("token %d is current: %t\n", token, status.Current)
	}
	// Output:
	// held by ann
	// token 1 is current: false
	// token 2 is current: true
}

// A watch delivers the stored events and then new ones, and its cursor lets another watch resume.
func ExampleClient_WatchEvents() {
	c, stop := dialExampleNode() // client.Dial, with a node started for this example
	defer stop()
	ctx := context.Background()
	input := registry.ProcessInput{Kind: registry.InputExternal}
	if _, err := c.RegisterProcess(ctx, registry.ProcessRegistration{
		ID: "import-1", Input: input, Disposition: registry.Rerunnable, Identity: registry.DeriveIdentity(input),
		EventTypes: []registry.ProcessEventType{{Name: "row.imported", PayloadSchema: registry.JSON(`{}`)}},
	}); err != nil {
		log.Fatal(err)
	}

	var cursor registry.EventCursor
	for _, payload := range []string{`{"row":1}`, `{"row":2}`} {
		watch := c.WatchEvents(registry.EventWatch{ProcessID: "import-1", After: cursor})
		request := registry.ProcessEventAppendRequest{EventType: "row.imported", Payload: registry.JSON(payload)}
		if _, err := c.AppendEvent(ctx, "import-1", request, nil); err != nil {
			log.Fatal(err)
		}
		event, err := watch.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(event.Sequence, event.EventType, string(event.Payload))
		cursor = watch.Cursor() // persist this to resume after a restart
		watch.Close()
	}
	// Output:
	// 1 row.imported {"row":1}
	// 2 row.imported {"row":2}
}
