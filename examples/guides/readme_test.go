package guides_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/registry"
)

func importOneRow(ctx context.Context, c *client.Client) error {
	// region embed
	_, err := c.RegisterProcess(ctx, registry.ProcessRegistration{
		ID:          "import-1",
		Input:       registry.ProcessInput{Kind: registry.InputExternal},
		Disposition: registry.Rerunnable,
		EventTypes:  []registry.ProcessEventType{{Name: "row", PayloadSchema: registry.JSON(`{}`)}},
	})
	if err != nil {
		return err
	}
	lease, err := c.Claim(ctx, "import-1", client.LocalOwner("worker-1"), 30*time.Second)
	if err != nil {
		return err
	}
	defer lease.Release(ctx)
	row := registry.ProcessEventAppendRequest{EventType: "row", Payload: registry.JSON(`"Ann"`)}
	row.Replay = &registry.Replay{Key: "row-1"} // a rerun stores no duplicate
	if _, err := lease.AppendEvent(ctx, row); err != nil {
		return err
	}
	return lease.CompleteAndRelease(ctx, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)})
	// endregion
}

func TestReadme_EmbedTheClient(t *testing.T) {
	ctx := t.Context()
	node := must(embedded.Start(ctx, embedded.Config{DataDir: t.TempDir()}))
	defer node.Close()
	check(t, node.Ready(ctx))

	check(t, importOneRow(ctx, node.Client()))

	events := must(node.Client().EventsAfter(ctx, "import-1", 0, registry.PageRequest{})).Items
	if len(events) != 2 || events[0].ReplayKey != "row-1" || events[1].EventType != registry.EventCompleted {
		t.Errorf("got the events %+v, want a row and the completion", events)
	}
}
