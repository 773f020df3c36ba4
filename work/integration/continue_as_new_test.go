package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestContinueAsNew_AwaitsAndStreamsCarryOn(t *testing.T) {
	t.Parallel()
	const generations, senders = 24, 3
	c := dial(t, nodetest.Start(t, 1, nil))
	registerWork(t, c, "chat", registry.Rerunnable)
	token, err := c.CreateStreamToken(t.Context(), "chat", "reply", 600_000)
	check(t, err)
	raw := c.WatchEvents(registry.EventWatch{ProcessID: "chat", EventType: work.EventSignal})
	defer raw.Close()
	check(t, work.Signal(t.Context(), c, "chat", "unread", 0))
	_, err = raw.Next(t.Context())
	check(t, err)

	startWorker(t, c, func(ctx context.Context, run *work.Run, in any) (any, error) {
		read, _ := in.(string)
		message, err := work.OnSignal[string](ctx, run, "message").Await(ctx)
		if err == nil {
			_, err = work.Do(ctx, run, "reply", func(ctx context.Context) (int, error) { return fmt.Fprint(work.Stream(ctx, run, "reply"), message) })
		}
		read += message
		if err != nil || len(read) == generations {
			return read, err
		}
		return nil, work.ContinueAsNew(ctx, run, read)
	})
	var background sync.WaitGroup
	defer background.Wait()
	var streamed string
	background.Go(func() {
		query := registry.StreamQuery{ProcessID: "chat", Stream: "reply", Token: token.Token, WaitMs: 1000}
		for state := registry.StateRunning; !state.Terminal(); {
			page, err := c.ReadStream(t.Context(), query)
			if err != nil {
				t.Error(err)
				return
			}
			for _, chunk := range page.Chunks {
				streamed += chunk.Text
				if chunk.Reset || chunk.Gap {
					t.Errorf("a generation has replaced the text of another: %+v", chunk)
				}
			}
			query.Cursor, state = page.Cursor, page.State
		}
	})
	for sender := range senders {
		background.Go(func() {
			for range generations / senders {
				if err := work.Signal(t.Context(), c, "chat", "message", fmt.Sprint(sender)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	read, err := work.Await[string](t.Context(), c, "chat")
	check(t, err)
	background.Wait()
	for sender := range senders {
		if count := strings.Count(read, fmt.Sprint(sender)); count != generations/senders || streamed != read {
			t.Errorf("the job has read %q, and streamed %q", read, streamed)
		}
	}
	for err == nil {
		_, err = raw.Next(t.Context())
	}
	if !errors.Is(err, registry.ErrLifeEnded) {
		t.Errorf("a watch of events ended with %v", err)
	}
}
