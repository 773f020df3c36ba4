package client

import (
	"context"
	"iter"

	"github.com/holdfast-registry/holdfast/registry"
)

// pagesAhead is how many pages a node may send before the first is read: one to
// read, and one on its way.
const pagesAhead = 2

// EventWatch follows the events of one process. It holds at most two pages of
// them (registry.WatchPageBytes each, or one larger event); the cluster sends
// more only when they are read. Its methods are for one goroutine at a time,
// except Close.
type EventWatch struct {
	stream *watchStream
	// maxPages bounds the pages held here.
	maxPages int
	// ready wakes Next.
	ready chan struct{}

	// The lock of the stream guards the rest. The cursor of watch is behind the
	// last event that arrived, readCursor behind the last one that Next returned.
	watch      registry.EventWatch
	readCursor registry.EventCursor
	pages      [][]registry.ProcessEvent
	// err is why the watch has ended. Next returns the pages first.
	err error
	// id is the watch's number on the present stream; 0 means that the node does
	// not know it.
	id uint64
	// creditDue is how many more pages the node may send and was not told of yet.
	creditDue uint32
	// tries counts how often in a row the node refused the watch.
	tries int
}

// WatchEvents follows the events of a process in order, each once: first those
// that are stored behind the cursor, then new ones. It sends nothing yet, so an
// unknown process shows in the first Next.
//
// Any node serves it. If that node goes down or loses the leader, the watch
// goes on at another one from its cursor. All watches of a client share one
// stream, which may have 20,000 of them. Spec 8.1.
func (c *Client) WatchEvents(watch registry.EventWatch) *EventWatch {
	return c.watches.add(watch, pagesAhead)
}

// Next waits for the next event. After an error it returns the same error
// again. Errors: NotFound, LifeEnded (the process was pruned, or went on and
// all events of its earlier life were read; the next life needs another watch), InvalidArgument, TooLarge,
// Overloaded (the stream has as many watches as it may), NoLeader (the watch or
// its client was closed), Unsupported. If the context ends first, its error is
// returned, and the watch continues.
func (w *EventWatch) Next(ctx context.Context) (registry.ProcessEvent, error) {
	for {
		event, ok, err := w.stream.next(w)
		if ok || err != nil {
			return event, err
		}
		select {
		case <-w.ready:
		case <-ctx.Done():
			return registry.ProcessEvent{}, ctx.Err()
		}
	}
}

// All yields events as Next does until the first error, which it yields too. It
// closes the watch at the end.
func (w *EventWatch) All(ctx context.Context) iter.Seq2[registry.ProcessEvent, error] {
	return func(yield func(registry.ProcessEvent, error) bool) {
		defer w.Close()
		each(ctx, w.Next, yield)
	}
}

func each[T any](ctx context.Context, next func(context.Context) (T, error), yield func(T, error) bool) {
	for {
		item, err := next(ctx)
		if !yield(item, err) || err != nil {
			return
		}
	}
}

// Cursor is the place behind the last event that Next returned. Another watch
// can start there, also on another client.
func (w *EventWatch) Cursor() registry.EventCursor {
	w.stream.mu.Lock()
	defer w.stream.mu.Unlock()
	return w.readCursor
}

// Close ends the watch. Later calls do nothing.
func (w *EventWatch) Close() { w.stream.remove(w, errWatchClosed) }

var errWatchClosed = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the watch was closed")

// AwaitTerminal waits until a process has ended, and returns its output. Only
// the context limits how long. Errors: NotFound (the process is unknown, or was
// pruned meanwhile), and those of EventWatch.Next. Spec 8.3.
func (c *Client) AwaitTerminal(ctx context.Context, processID string) (registry.ProcessAwaitOutput, error) {
	event, err := c.await(ctx, registry.EventWatch{ProcessID: processID, EndOnly: true})
	if err != nil {
		return registry.ProcessAwaitOutput{}, err
	}
	return event.Semantics.Terminal.AwaitOutput, nil
}

// AwaitEvent waits for the first event of a type with a sequence greater than
// after; it may be stored already. It continues waiting when the process ends.
// Otherwise it is like AwaitTerminal.
func (c *Client) AwaitEvent(ctx context.Context, processID, eventType string, after uint64) (registry.ProcessEvent, error) {
	if eventType == "" {
		return registry.ProcessEvent{}, invalid("event_type", "the type of the event to wait for is missing")
	}
	return c.await(ctx, registry.EventWatch{ProcessID: processID, EventType: eventType, After: registry.EventCursor{Sequence: after}})
}

func (c *Client) await(ctx context.Context, watch registry.EventWatch) (registry.ProcessEvent, error) {
	w := c.watches.add(watch, 1)
	defer w.Close()
	event, err := w.Next(ctx)
	if registry.CodeOf(err) == registry.CodeLifeEnded {
		err = registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: watch.ProcessID}, "unknown process `%s`", watch.ProcessID)
	}
	return event, err
}
