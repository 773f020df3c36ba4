package integration_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// fullReadCounter counts how often a worker reads a journal from its start.
type fullReadCounter struct {
	work.Registry
	registry.Batches
	reads atomic.Int64
}

func (c *fullReadCounter) EventsAfter(ctx context.Context, id string, after uint64, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	page, err := c.Registry.EventsAfter(ctx, id, after, request)
	if after == 0 && len(page.Items) > 0 {
		c.reads.Add(1)
	}
	return page, err
}

func TestJournalCache_TurnReadsOnlyWhatIsNew(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	counter := &fullReadCounter{Registry: c, Batches: c}
	settled := make(chan work.Settled, 100)
	var lastHeard atomic.Value
	startWorker(t, counter, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		var heard []string
		for turn := 0; ; turn++ {
			ctx := work.Scope(ctx, fmt.Sprint(turn))
			message, err := work.OnSignal[string](ctx, run, "message").Await(ctx)
			if err != nil {
				return nil, err
			}
			heard = append(heard, message)
			lastHeard.Store(strings.Join(heard, " "))
			if _, err = work.Do(ctx, run, "reply", func(context.Context) (string, error) { return "ok", nil }); err != nil {
				return nil, err
			}
		}
	}, work.WithObserver(func(s work.Settled) { settled <- s }))
	say := func(messages ...string) {
		for _, message := range messages {
			check(t, work.Signal(t.Context(), c, "chat", "message", message))
			next(t, settled, "the turn")
		}
	}
	registerWork(t, c, "chat", registry.Rerunnable)
	next(t, settled, "the first attempt")
	say("a", "b")
	before := counter.reads.Load()
	say("c", "d", "e", "f")
	if got := lastHeard.Load(); got != "a b c d e f" {
		t.Errorf("the handler received %q", got)
	}
	if reads := counter.reads.Load() - before; reads > 0 {
		t.Errorf("four turns read the journal from its start %d times", reads)
	}
}
