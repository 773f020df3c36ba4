package client

import (
	"context"
	"iter"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// ChangeWatch is a change feed over all processes: see [Client.WatchChanges]. It buffers at most
// two pages; further changes wait in the cluster for as long as it retains them. Only Close is safe
// to call concurrently with other methods.
type ChangeWatch struct {
	client *Client
	cancel context.CancelFunc
	done   chan struct{}
	// pages receives from the stream. It is closed after err is set.
	pages chan registry.WatchedChanges
	err   error

	// begun is set once the first page has arrived. unread is the remainder of page.
	begun  bool
	page   registry.WatchedChanges
	unread []registry.ProcessChange
	cursor registry.ChangeCursor
}

// WatchChanges streams the changes to all processes after a cursor; the zero cursor means now. A
// change says which process changed, not how, so read the process for its new state. To maintain a
// cache or projection of the registry, start the watch and then list:
//
//	w := c.WatchChanges(registry.ChangeCursor{})
//	defer w.Close()
//	if _, err := w.Begin(ctx); err != nil { … }         // no later change is missed
//	for record, err := range c.AllProcesses(ctx, …) { … } // the existing processes
//	for change, err := range w.All(ctx) { … }           // updates and new processes
//
// A node retains the last 65,536 changes since it started or restored a snapshot. With an older
// cursor, or one from another cluster, the watch fails with [registry.ErrCompacted] after as many
// such responses as the client has addresses; start over as above. Any node can serve the stream,
// and the watch fails over to another. Spec 8.2.
func (c *Client) WatchChanges(after registry.ChangeCursor) *ChangeWatch {
	ctx, cancel := context.WithCancel(c.ctx)
	w := &ChangeWatch{client: c, cancel: cancel, done: make(chan struct{}), pages: make(chan registry.WatchedChanges), cursor: after}
	if !c.watches.spawn(func() { w.run(ctx, after) }) {
		w.err = errClientClosed
		close(w.pages)
		close(w.done)
	}
	return w
}

// Begin waits until the watch is established, and returns its starting cursor. Errors are as for
// [ChangeWatch.Next].
func (w *ChangeWatch) Begin(ctx context.Context) (registry.ChangeCursor, error) {
	if !w.begun {
		if err := w.nextPage(ctx); err != nil {
			return registry.ChangeCursor{}, err
		}
	}
	return w.cursor, nil
}

// Next blocks until the next change. If ctx is done first, Next returns its error and the watch
// stays usable. Any other error is final, and later calls return it again: [registry.ErrCompacted]
// if the changes after the cursor are no longer retained, [registry.ErrUnsupported], or
// [registry.ErrNoLeader] if the watch or its client was closed.
func (w *ChangeWatch) Next(ctx context.Context) (registry.ProcessChange, error) {
	for len(w.unread) == 0 {
		if err := w.nextPage(ctx); err != nil {
			return registry.ProcessChange{}, err
		}
	}
	change := w.unread[0]
	w.unread = w.unread[1:]
	switch {
	case len(w.unread) == 0:
		w.cursor = w.page.Cursor
	case w.unread[0].Revision != change.Revision:
		w.cursor.Revision = change.Revision
	}
	return change, nil
}

func (w *ChangeWatch) nextPage(ctx context.Context) error {
	select {
	case page, ok := <-w.pages:
		if !ok {
			return w.err
		}
		w.page, w.unread, w.begun = page, page.Changes, true
		if len(page.Changes) == 0 {
			w.cursor = page.Cursor
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// All iterates over [ChangeWatch.Next], up to and including the first error. It closes the watch
// when the iteration stops.
func (w *ChangeWatch) All(ctx context.Context) iter.Seq2[registry.ProcessChange, error] {
	return each(ctx, w.Next, w.Close)
}

// Cursor returns the position from which another watch can resume. The changes of one revision are
// atomic: until Next has returned the last of them, the cursor stays before the first, and a
// resumed watch receives them all again.
func (w *ChangeWatch) Cursor() registry.ChangeCursor { return w.cursor }

// Close stops the watch. It is idempotent.
func (w *ChangeWatch) Close() {
	w.cancel()
	<-w.done
}

// run keeps a stream open until the watch is closed or fails permanently.
func (w *ChangeWatch) run(ctx context.Context, after registry.ChangeCursor) {
	defer close(w.done)
	defer close(w.pages)
	compacted := 0
	for tries := 1; ; tries++ {
		to, before := w.client.targets.pick(toAnyNode), after
		failed := w.client.options.token.acrossRotation(func() *registry.Error { return w.serve(ctx, to, &after) })
		w.client.targets.release(to)
		if after != before {
			tries, compacted = 1, 0
		}
		if failed.Code == registry.CodeCompacted {
			compacted++
		}
		switch {
		case ctx.Err() != nil:
			w.err = errWatchClosed
			return
		case failed.Code == registry.CodeOtherCluster && w.client.otherCluster(ctx, to, failed):
			continue
		case retry.Permanent(failed), compacted >= len(w.client.targets.given):
			w.err = failed
			return
		}
		w.client.beforeReopening(ctx, to, tries, failed)
	}
}

// serve receives from one stream until it fails. It does not receive the next page until the
// previous one is taken; the node eventually closes the stream of a slow reader.
func (w *ChangeWatch) serve(ctx context.Context, to *target, after *registry.ChangeCursor) *registry.Error {
	request := &pb.WatchChangesRequest{After: wire.ChangeCursorToPB(*after)}
	if refused := wire.Sendable(request); refused != nil {
		return refused // no node would ever see it
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := w.client.options.streamSilence
	silence := time.AfterFunc(limit, func() { cancel(errSilent) })
	defer silence.Stop()
	defer w.client.monitor(ctx, to, pollSilence, func() { cancel(errGone) })()
	stream, err := pb.NewWatchesClient(to.conn).WatchChanges(ctx, request)
	for err == nil {
		var response *pb.WatchChangesResponse
		silence.Reset(limit)
		if response, err = stream.Recv(); err != nil {
			break
		}
		silence.Stop()
		w.client.received(to, response.GetMembersHash(), response.GetCursor() != nil)
		if response.GetCursor() == nil {
			continue
		}
		page, err := wire.WatchedChangesFromPB(response)
		if err != nil {
			return wire.AnswerError(err)
		}
		select {
		case w.pages <- page:
			*after = page.Cursor
		case <-ctx.Done():
			return streamError(ctx, ctx.Err())
		}
	}
	return streamError(ctx, err)
}
