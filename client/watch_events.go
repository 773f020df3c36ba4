package client

import (
	"context"
	"iter"

	"github.com/holdfast-registry/holdfast/registry"
)

// pagesAhead is the flow-control window: one page being read, and one in flight.
const pagesAhead = 2

// EventWatch is a stream of the events of one process: see [Client.WatchEvents]. It buffers at most
// two pages, each of [registry.WatchPageBytes] or one larger event, and the cluster sends more only
// as they are read. Only Close is safe to call concurrently with other methods.
type EventWatch struct {
	stream *watchStream
	// maxPages bounds the buffered pages.
	maxPages int
	// ready wakes Next.
	ready chan struct{}

	// The stream's lock guards the fields below. The cursor in watch is after the last event
	// received, and readCursor after the last one that Next returned.
	watch      registry.EventWatch
	readCursor registry.EventCursor
	pages      [][]registry.ProcessEvent
	// err is why the watch stopped. Next returns the buffered pages first.
	err error
	// id identifies the watch on the current stream, or is 0 if the node does not know the watch.
	id uint64
	// creditDue is the flow-control credit, in pages, that has not been sent to the node yet.
	creditDue uint32
	// tries counts the consecutive rejections of the watch.
	tries int
}

// WatchEvents streams the events of a process in order, each exactly once: first the stored events
// after the cursor, then new ones. It does not block, so an unknown process is reported by the
// first [EventWatch.Next].
//
// Any node can serve the watch. If that node fails or loses contact with the leader, the watch
// resumes from its cursor on another. All watches of a client share one stream, which carries up to
// 20,000 of them. Spec 8.1.
func (c *Client) WatchEvents(watch registry.EventWatch) *EventWatch {
	return c.watches.add(watch, pagesAhead)
}

// Next blocks until the next event. If ctx is done first, Next returns its error and the watch
// stays usable. Any other error is final, and later calls return it again:
//   - [registry.ErrLifeEnded]: the process was pruned, or it has a new generation and all events of
//     the watched one were read. The new generation needs a new watch.
//   - [registry.ErrOverloaded]: the stream has reached its limit of watches.
//   - [registry.ErrNoLeader]: the watch or its client was closed.
//   - [registry.ErrNotFound], [registry.ErrInvalidArgument], [registry.ErrTooLarge],
//     [registry.ErrUnsupported].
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

// All iterates over [EventWatch.Next], up to and including the first error. It closes the watch
// when the iteration stops.
func (w *EventWatch) All(ctx context.Context) iter.Seq2[registry.ProcessEvent, error] {
	return each(ctx, w.Next, w.Close)
}

func each[T any](ctx context.Context, next func(context.Context) (T, error), stop func()) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		defer stop()
		for {
			item, err := next(ctx)
			if !yield(item, err) || err != nil {
				return
			}
		}
	}
}

// Cursor returns the position after the last event that Next returned. Another watch can resume
// from it, on any client.
func (w *EventWatch) Cursor() registry.EventCursor {
	w.stream.mu.Lock()
	defer w.stream.mu.Unlock()
	return w.readCursor
}

// Close stops the watch. It is idempotent.
func (w *EventWatch) Close() { w.stream.remove(w, errWatchClosed) }

var errWatchClosed = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the watch was closed")

// AwaitTerminal blocks until a process has finished, and returns its output. Only ctx limits the
// wait. It returns [registry.ErrNotFound] if the process does not exist or is pruned meanwhile;
// other errors are as for [EventWatch.Next]. Spec 8.3.
func (c *Client) AwaitTerminal(ctx context.Context, processID string) (registry.ProcessAwaitOutput, error) {
	event, err := c.await(ctx, registry.EventWatch{ProcessID: processID, EndOnly: true})
	if err != nil {
		return registry.ProcessAwaitOutput{}, err
	}
	return event.Semantics.Terminal.AwaitOutput, nil
}

// AwaitEvent returns the first event of a type whose sequence is greater than after, and blocks
// until there is one. It keeps waiting even after the process has finished. Otherwise it behaves
// like [Client.AwaitTerminal].
func (c *Client) AwaitEvent(ctx context.Context, processID, eventType string, after uint64) (registry.ProcessEvent, error) {
	if eventType == "" {
		return registry.ProcessEvent{}, invalid("event_type", "event type is empty: name the type of event to wait for")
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
