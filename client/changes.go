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

// ChangeWatch follows the changes of all processes. It holds two pages at most;
// the rest stays in the cluster, as long as that keeps it. Its methods are for
// one goroutine at a time, except Close.
type ChangeWatch struct {
	client *Client
	cancel context.CancelFunc
	done   chan struct{}
	// pages are sent by the stream. It is closed after err is set.
	pages chan registry.WatchedChanges
	err   error

	// begun: the first page has come. unread is the rest of page.
	begun  bool
	page   registry.WatchedChanges
	unread []registry.ProcessChange
	cursor registry.ChangeCursor
}

// WatchChanges follows the changes of all processes behind a cursor; the zero
// cursor means now. A change tells that a process changed, not how: read the
// process for that. A copy of the registry elsewhere is kept up to date like
// this:
//
//	w := c.WatchChanges(registry.ChangeCursor{})
//	defer w.Close()
//	if _, err := w.Begin(ctx); err != nil { … }        // no change from here on is missed
//	for record, err := range c.AllProcesses(ctx, …) { … } // the present processes
//	for change, err := range w.All(ctx) { … }             // their changes, and new ones
//
// A node keeps the last 65,536 changes since it started or restored a snapshot.
// An older cursor, or one of another cluster, ends with Compacted once as many
// answers say so as the client has addresses: then start again as above. Any
// node serves the stream; if it fails, the watch goes on at another node. Spec
// 8.2.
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

// Begin waits for the first answer, and returns the cursor at which the watch
// begins. Errors: as for Next.
func (w *ChangeWatch) Begin(ctx context.Context) (registry.ChangeCursor, error) {
	if !w.begun {
		if err := w.nextPage(ctx); err != nil {
			return registry.ChangeCursor{}, err
		}
	}
	return w.cursor, nil
}

// Next waits for the next change. After an error it returns the same error
// again. Errors: Compacted (the changes behind the cursor are not kept any
// more), Unsupported, NoLeader (the watch or its client was closed). If the
// context ends first, its error is returned, and the watch continues.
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

// All yields changes as Next does until the first error, which it yields too.
// It closes the watch at the end.
func (w *ChangeWatch) All(ctx context.Context) iter.Seq2[registry.ProcessChange, error] {
	return func(yield func(registry.ProcessChange, error) bool) {
		defer w.Close()
		each(ctx, w.Next, yield)
	}
}

// Cursor is the place to go on from. All changes of a revision happened at
// once: while Next has not returned the last of them, the cursor is before the
// first, so that another watch gets them again.
func (w *ChangeWatch) Cursor() registry.ChangeCursor { return w.cursor }

// Close ends the watch. Later calls do nothing.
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
		to, before := w.client.targets.pick(false), after
		failed := w.serve(ctx, to, &after)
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
		case failed.Code == registry.CodeOtherCluster && w.client.otherCluster(to, failed):
			continue
		case retry.Permanent(failed), compacted >= w.client.targets.count():
			w.err = failed
			return
		}
		w.client.beforeReopening(ctx, to, tries, failed)
	}
}

// serve receives from one stream until that fails. While nobody reads a page it
// does not receive the next one; the node notices, and ends the stream in the
// end.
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
	stream, err := pb.NewWatchesClient(to.conn).WatchChanges(ctx, request)
	for err == nil {
		var response *pb.WatchChangesResponse
		silence.Reset(limit)
		if response, err = stream.Recv(); err != nil {
			break
		}
		silence.Stop()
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
