package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// defaultSilence is how long a stream may be silent before it counts as dead.
	// Nodes send an empty message every five seconds.
	defaultSilence = 15 * time.Second
	// streamLinger is how long a stream without watches is kept open.
	streamLinger = 10 * time.Second
	// stableStream: a stream that lasted this long does not count as a failure
	// when it ends. The next one is opened without backoff.
	stableStream = 5 * time.Second
	// slowReaderField identifies the Overloaded error with which a node closes the stream of a slow
	// reader. Failing over would not help.
	slowReaderField = "stream"
	// maxWatchesPerRequest keeps a request with the longest ids below the size
	// limit.
	maxWatchesPerRequest = 1000
)

// watchStream carries all event watches of a client over one stream. It opens
// the stream for the first watch, opens it again at another node when it fails,
// and closes it some time after the last watch.
//
// One goroutine opens streams and sends, a second one receives. Each watch
// knows its cursor, so a new stream needs no state of the old one.
type watchStream struct {
	client *Client
	done   sync.WaitGroup

	mu      sync.Mutex
	running bool
	watches map[*EventWatch]struct{}
	// byID holds the watches that the node of the current stream knows.
	byID   map[uint64]*EventWatch
	lastID uint64
	// What the node is to be told next. A watch in toAdd may have been closed
	// since.
	toAdd    []*EventWatch
	toCredit []*EventWatch
	toRemove []uint64
	// hasWork wakes the sender.
	hasWork chan struct{}
}

// close ends all watches; end cancels the client's context.
func (s *watchStream) close(end func()) {
	s.mu.Lock()
	end()
	s.mu.Unlock()
	s.done.Wait()
}

// spawn runs a goroutine that close waits for. It returns false if the client
// is closed.
func (s *watchStream) spawn(run func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client.ctx.Err() != nil {
		return false
	}
	s.done.Go(run)
	return true
}

// add starts a watch, and opens a stream if there is none.
func (s *watchStream) add(watch registry.EventWatch, most int) *EventWatch {
	w := &EventWatch{stream: s, maxPages: most, ready: make(chan struct{}, 1), watch: watch, readCursor: watch.After}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client.ctx.Err() != nil {
		w.err = errClientClosed
		return w
	}
	// All watches share the stream, so an unencodable string in one would break it for all.
	if w.err = rules.ValidateEventWatch(watch); w.err != nil {
		return w
	}
	s.watches[w] = struct{}{}
	s.toAdd = append(s.toAdd, w)
	signal(s.hasWork)
	if !s.running {
		s.running = true
		s.done.Go(s.run)
	}
	return w
}

var errClientClosed = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the client was closed")

// next returns the next event that has arrived, or the error that ended the
// watch.
func (s *watchStream) next(w *EventWatch) (event registry.ProcessEvent, ok bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(w.pages) == 0 {
		return event, false, w.err
	}
	event = w.pages[0][0]
	w.readCursor = registry.EventCursor{Life: w.watch.After.Life, Sequence: event.Sequence}
	if w.pages[0] = w.pages[0][1:]; len(w.pages[0]) == 0 {
		w.pages[0] = nil
		w.pages = w.pages[1:]
		w.creditDue++
		if w.creditDue == 1 && w.id != 0 && w.err == nil {
			s.toCredit = append(s.toCredit, w)
			signal(s.hasWork)
		}
	}
	return event, true, nil
}

// remove ends a watch and tells the node.
func (s *watchStream) remove(w *EventWatch, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.id != 0 {
		s.toRemove = append(s.toRemove, w.id)
	}
	s.drop(w, err)
	signal(s.hasWork)
}

// drop ends a watch; the first error stays. The caller holds the lock.
func (s *watchStream) drop(w *EventWatch, err error) {
	if w.err == nil {
		w.err = err
	}
	delete(s.watches, w)
	delete(s.byID, w.id)
	w.id = 0
	signal(w.ready)
}

// signal wakes the receiver of a channel that has room for one element.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// run keeps a stream open as long as there are watches.
func (s *watchStream) run() {
	c := s.client
	for tries := 1; ; tries++ {
		began := time.Now()
		to := c.targets.pick(toAnyNode)
		failed := c.options.token.acrossRotation(func() *registry.Error { return s.serve(to) })
		c.targets.release(to)
		if failed != nil && failed.Code == registry.CodeOtherCluster && c.otherCluster(c.ctx, to, failed) {
			continue
		}
		if s.stopped(failed) {
			return
		}
		if failed == nil {
			continue // a watch was added while the idle stream was closed
		}
		if time.Since(began) > stableStream {
			tries = 1
		}
		c.beforeReopening(c.ctx, to, tries, failed)
	}
}

// beforeReopening waits until the next stream may be opened. That will be at
// another node, unless this one only ended the stream of a slow reader.
func (c *Client) beforeReopening(ctx context.Context, to *target, tries int, failed *registry.Error) {
	if failed.Code != registry.CodeOverloaded || failed.Fields.Field != slowReaderField {
		c.failOver(to, false)
	}
	wait := retry.Delay(failed, tries)
	c.options.logger.Debug("reopening watch stream", "addr", to.addr, "tries", tries, "wait", wait, "error", failed)
	retry.Sleep(ctx, wait)
}

// stopped cleans up after a stream. It returns true if none is to be opened
// again: there are no watches, or they all ended with a permanent error.
func (s *watchStream) stopped(failed *registry.Error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var why error
	switch {
	case s.client.ctx.Err() != nil:
		why = errClientClosed
	case failed != nil && retry.Permanent(failed):
		why = failed
	}
	if why != nil {
		for w := range s.watches {
			s.drop(w, why)
		}
	}
	s.byID, s.toCredit, s.toRemove = nil, nil, nil
	if len(s.watches) == 0 {
		s.toAdd, s.running = nil, false
	}
	return !s.running
}

// serve runs one stream until it fails. It returns nil if the stream was closed
// because it was idle.
func (s *watchStream) serve(to *target) *registry.Error {
	ctx, cancel := context.WithCancelCause(s.client.ctx)
	defer cancel(nil)
	limit := s.client.options.streamSilence
	silence := time.AfterFunc(limit, func() { cancel(errSilent) })
	defer silence.Stop()
	defer s.client.monitor(ctx, to, pollSilence, func() { cancel(errGone) })()
	stream, err := pb.NewWatchesClient(to.conn).WatchEvents(ctx)
	if err != nil {
		return streamError(ctx, err)
	}
	s.reset()
	var receiving sync.WaitGroup
	defer receiving.Wait()
	defer cancel(nil)
	receiving.Go(func() {
		for {
			response, err := stream.Recv()
			if err == nil {
				silence.Reset(limit)
				s.client.received(to, response.GetMembersHash(), len(response.GetWatched()) > 0)
				err = s.receive(response)
			}
			if err != nil {
				cancel(err)
				return
			}
		}
	})
	return s.send(ctx, stream)
}

// send tells the node about changes to the watches, until the stream fails or
// has been idle for a while.
func (s *watchStream) send(ctx context.Context, stream grpc.BidiStreamingClient[pb.WatchEventsRequest, pb.WatchEventsResponse]) *registry.Error {
	linger := time.NewTimer(streamLinger)
	defer linger.Stop()
	for {
		for request := s.nextRequest(); request != nil; request = s.nextRequest() {
			if err := stream.Send(request); err != nil {
				// The receiver gets the reason and cancels the context with it.
				<-ctx.Done()
				return streamError(ctx, err)
			}
			linger.Reset(streamLinger)
		}
		select {
		case <-ctx.Done():
			return streamError(ctx, ctx.Err())
		case <-s.hasWork:
		case <-linger.C:
			if s.idle() {
				return nil
			}
			linger.Reset(streamLinger)
		}
	}
}

func (s *watchStream) idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.watches) == 0
}

// reset prepares for a new stream, whose node knows no watch.
func (s *watchStream) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byID = make(map[uint64]*EventWatch)
	s.toAdd, s.toCredit, s.toRemove = nil, nil, nil
	for w := range s.watches {
		w.id = 0
		s.toAdd = append(s.toAdd, w)
	}
}

// nextRequest returns nil if there is nothing to tell the node.
func (s *watchStream) nextRequest() *pb.WatchEventsRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	request := &pb.WatchEventsRequest{}
	n := min(len(s.toAdd), maxWatchesPerRequest)
	for _, w := range s.toAdd[:n] {
		if _, wanted := s.watches[w]; !wanted || w.id != 0 {
			continue
		}
		s.lastID++
		w.id, w.creditDue = s.lastID, 0
		s.byID[w.id] = w
		request.Add = append(request.Add, wire.EventWatchToPB(w.id, w.watch, uint32(max(0, w.maxPages-len(w.pages)))))
	}
	clear(s.toAdd[:n])
	s.toAdd = s.toAdd[n:]
	for _, w := range s.toCredit {
		if w.id != 0 && w.creditDue > 0 {
			request.Credit = append(request.Credit, &pb.WatchCredit{Id: w.id, Pages: w.creditDue})
			w.creditDue = 0
		}
	}
	request.Remove = s.toRemove
	s.toCredit, s.toRemove = nil, nil
	if n == 0 && len(request.Credit)+len(request.Remove) == 0 {
		return nil
	}
	return request
}

// receive handles one message of the node. An error ends the stream.
func (s *watchStream) receive(response *pb.WatchEventsResponse) error {
	for _, answer := range response.GetWatched() {
		events, err := wire.EventsFromPB(answer.GetEvents())
		if err != nil {
			return wire.AnswerError(err)
		}
		s.mu.Lock()
		err = s.receiveOne(answer, events)
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// receiveOne handles the node's response for one watch. The caller holds the lock.
func (s *watchStream) receiveOne(answer *pb.WatchedEvents, events []registry.ProcessEvent) error {
	w := s.byID[answer.GetId()]
	if w == nil {
		return nil // it was closed meanwhile
	}
	if answer.GetEnded() != nil {
		why := wire.ErrorFromPB(answer.GetEnded())
		if why.Code == registry.CodeCorrupt && w.tries+1 < len(s.client.targets.given) {
			w.tries++
			return why // the node is broken, and the next one may not be
		}
		s.endedByNode(w, why)
		return nil
	}
	w.tries = 0
	if w.watch.After.Life == 0 {
		w.watch.After.Life, w.readCursor.Life = answer.GetLife(), answer.GetLife()
	}
	after, err := w.checkPage(answer.GetLife(), events)
	if err != nil || len(events) == 0 {
		return err
	}
	w.watch.After = after
	w.pages = append(w.pages, events)
	signal(w.ready)
	return nil
}

// checkPage verifies that a page continues the events received so far, and returns the cursor after
// it. Otherwise the whole page is dropped, and the stream is reopened from the old cursor.
func (w *EventWatch) checkPage(life uint64, events []registry.ProcessEvent) (after registry.EventCursor, err error) {
	after = w.watch.After
	if life != after.Life {
		return after, protocolError("received events of generation %d of process `%s`, expected generation %d", life, w.watch.ProcessID, after.Life)
	}
	if len(events) > 0 && len(w.pages) >= w.maxPages {
		return after, protocolError("received %d pages of process `%s`, expected at most %d", len(w.pages)+1, w.watch.ProcessID, w.maxPages)
	}
	for i := range events {
		next, complete := events[i].Sequence, w.watch.EventType == "" && !w.watch.EndOnly
		if next <= after.Sequence || complete && next != after.Sequence+1 {
			return after, protocolError("received event %d of process `%s` out of order, after event %d", next, w.watch.ProcessID, after.Sequence)
		}
		if events[i].Semantics.Terminal == nil && w.watch.EndOnly {
			return after, protocolError("received non-terminal event %d of process `%s`, expected the terminal event", next, w.watch.ProcessID)
		}
		after.Sequence = next
	}
	return after, nil
}

// protocolError closes a stream whose node violates the protocol.
func protocolError(format string, args ...any) error {
	return registry.Errorf(registry.CodeInternal, registry.Fields{}, format, args...)
}

// endedByNode stops a watch that the node rejected, or resubscribes after a backoff if the error is
// transient. The caller holds the lock.
func (s *watchStream) endedByNode(w *EventWatch, why *registry.Error) {
	tooManyWatches := why.Code == registry.CodeOverloaded && why.Fields.Field == "watches"
	if !retry.Transient(why) || tooManyWatches {
		s.drop(w, why)
		return
	}
	delete(s.byID, w.id)
	w.id = 0
	w.tries++
	time.AfterFunc(retry.Delay(why, w.tries), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		// A stream that was opened meanwhile has the watch already.
		if _, wanted := s.watches[w]; wanted && w.id == 0 {
			s.toAdd = append(s.toAdd, w)
			signal(s.hasWork)
		}
	})
}

// received takes note of a message of a stream. A heartbeat does not show that the node works, because
// a node that is cut off from the leader sends heartbeats too.
func (c *Client) received(from *target, membersHash uint32, hasNews bool) {
	if hasNews {
		c.targets.heard(from)
	}
	c.checkMembers(from, membersHash)
}

var (
	errSilent = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "watch stream timed out: no heartbeat from the node")
	errGone   = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the node is silent, and another one knows the leader")
)

// streamError returns why a stream failed: the cause of its context if there is
// one.
func streamError(ctx context.Context, err error) *registry.Error {
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	if failed, ok := errors.AsType[*registry.Error](err); ok {
		return failed
	}
	if failed, answered := wire.ErrorFromStatus(err); answered {
		return failed
	}
	code := registry.CodeNoLeader
	if status.Code(err) == codes.Unimplemented {
		code = registry.CodeUnsupported
	}
	return registry.Errorf(code, registry.Fields{}, "stream failed: %v", err)
}
