package transport

import (
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// eventStream is one stream of WatchEvents. A change to a process queues its watches. The sender
// takes them round-robin and reads the events after each cursor from the state, so no events are
// buffered for a slow client.
//
// One goroutine receives, one sends, and a third catches up with the leader when a watch needs
// that. The backend is never called under mu, because it calls wake under its own lock.
type eventStream struct {
	*pushing
	stream grpc.BidiStreamingServer[pb.WatchEventsRequest, pb.WatchEventsResponse]

	mu      sync.Mutex
	closed  bool
	watches map[uint64]*eventWatch
	// ready is the queue of watches to read next.
	ready []*eventWatch
	// answers holds notices of rejected or terminated watches. They are sent before events.
	answers []*pb.WatchedEvents
	// behind holds the watches that start once this node has caught up with the leader.
	behind   []*eventWatch
	catching bool
	// signal tells the sender that ready or answers has something to send.
	signal chan struct{}
}

// eventWatch is one watch of a stream.
type eventWatch struct {
	id       uint64
	unfollow func()

	// The lock of the stream guards credit, begun, queued and gone.

	// credit is how many pages of events the client still accepts.
	credit uint32
	// begun is set once this node is recent enough to serve the requested generation.
	begun bool
	// queued is set while the watch is in ready.
	queued bool
	gone   bool

	// Only the sender uses watch and told once the watch has begun.

	watch registry.EventWatch
	// told is set once the client has been told which generation it is watching.
	told bool
}

func newEventStream(p *pushing, stream grpc.BidiStreamingServer[pb.WatchEventsRequest, pb.WatchEventsResponse]) *eventStream {
	return &eventStream{pushing: p, stream: stream, watches: make(map[uint64]*eventWatch), signal: make(chan struct{}, 1)}
}

// run sends until the stream ends.
func (s *eventStream) run() {
	s.spawn(s.receive)
	defer s.close()
	silent := time.NewTimer(s.service.limits.Silence)
	defer silent.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-s.signal:
		case <-silent.C:
			if s.silence() <= 0 && !s.send(&pb.WatchEventsResponse{}) {
				return
			}
		}
		for response := s.collect(); response != nil; response = s.collect() {
			if !s.send(response) {
				return
			}
		}
		silent.Reset(s.silence())
	}
}

func (s *eventStream) send(response *pb.WatchEventsResponse) bool {
	response.MembersHash = membersHashOf(s.service.backend)
	return s.push(func() error { return s.stream.Send(response) })
}

// close releases all watches, including those being added.
func (s *eventStream) close() {
	s.mu.Lock()
	s.closed = true
	watches := s.watches
	s.watches, s.ready, s.behind = nil, nil, nil
	s.mu.Unlock()
	for _, w := range watches {
		w.unfollow()
	}
	s.releaseWatches(len(watches))
}

// releaseWatches returns n watches to the quota.
func (s *eventStream) releaseWatches(n int) {
	s.service.watches.give(s.caller, n)
	s.service.metrics.watches.Sub(float64(n))
}

func (s *eventStream) receive() {
	for {
		request, err := s.stream.Recv()
		if err != nil {
			if err == io.EOF {
				err = errStreamEnded
			}
			s.cancel(err)
			return
		}
		for _, m := range request.GetAdd() {
			if refused := s.add(m); refused != nil {
				s.cancel(refused)
				return
			}
		}
		for _, m := range request.GetCredit() {
			s.grant(m.GetId(), m.GetPages())
		}
		for _, id := range request.GetRemove() {
			s.remove(id)
		}
		s.catchUp()
	}
}

// add starts a watch. It subscribes to the process before reading the state, so that no change is
// missed. An error closes the whole stream.
func (s *eventStream) add(m *pb.EventWatch) *registry.Error {
	w := &eventWatch{id: m.GetId(), credit: m.GetCredit(), watch: wire.EventWatchFromPB(m)}
	if err := rules.ValidateEventWatch(w.watch); err != nil {
		return s.answer(w.ended(err))
	}
	w.unfollow = s.service.backend.FollowProcess(w.watch.ProcessID, func() { s.wake(w) })
	duplicate, refusal := s.enter(w)
	switch {
	case duplicate:
		w.unfollow()
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "add.id", Value: &w.id}, "watch %d already exists on this stream", w.id)
	case refusal != nil:
		w.unfollow()
		return s.answer(w.ended(refusal))
	}
	// If this node has the requested generation, events can be sent immediately. Otherwise it may
	// just be lagging, so the watch starts after catchUp.
	hasLife := false
	if w.watch.After.Life != 0 {
		_, err := s.service.backend.WatchEvents(callerOf(s.ctx), w.watch)
		hasLife = err == nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if hasLife {
		s.begin(w)
	} else {
		s.behind = append(s.behind, w)
	}
	return nil
}

// enter adds a watch to the stream, unless a limit is reached.
func (s *eventStream) enter(w *eventWatch) (duplicate bool, refusal *registry.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the stream is closed")
	}
	if s.watches[w.id] != nil {
		return true, nil
	}
	if limit, inStream := uint64(s.service.limits.PerStream), uint64(len(s.watches))+1; inStream > limit {
		return false, overLimit("watches", limit, inStream, "the stream has reached its limit of %d watches: remove some, or open another stream", limit)
	}
	if refused := s.service.watches.take(s.caller); refused != nil {
		return false, refused
	}
	s.service.metrics.watches.Inc()
	s.watches[w.id] = w
	return false, nil
}

// ended returns the notice that a watch was rejected or terminated.
func (w *eventWatch) ended(err error) *pb.WatchedEvents {
	return &pb.WatchedEvents{Id: w.id, Ended: wire.ErrorToPB(err)}
}

// answer queues a notice for the sender. It allows at most PerStream unread notices, because
// rejected watches count toward no other limit.
func (s *eventStream) answer(answer *pb.WatchedEvents) *registry.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if limit := uint64(s.service.limits.PerStream); uint64(len(s.answers)) >= limit {
		return overLimit("watches", limit, limit+1, "stream closed because the limit of %d unread watch rejections was reached", limit)
	}
	s.answers = append(s.answers, answer)
	s.notifySender()
	return nil
}

// notifySender wakes the sender.
func (s *eventStream) notifySender() {
	select {
	case s.signal <- struct{}{}:
	default:
	}
}

// begin lets the sender read the events of a watch. The lock must be held.
func (s *eventStream) begin(w *eventWatch) {
	w.begun = true
	s.enqueue(w)
}

// enqueue puts a watch at the end of ready. The lock must be held.
func (s *eventStream) enqueue(w *eventWatch) {
	if w.queued || w.gone || !w.begun || s.closed {
		return
	}
	w.queued = true
	s.ready = append(s.ready, w)
	s.notifySender()
}

// wake is called when the process of a watch may have changed.
func (s *eventStream) wake(w *eventWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Without credit, grant enqueues the watch later.
	if w.credit > 0 {
		s.enqueue(w)
	}
}

func (s *eventStream) grant(id uint64, pages uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.watches[id]; w != nil && pages > 0 {
		w.credit = max(w.credit, w.credit+pages)
		s.enqueue(w)
	}
}

func (s *eventStream) remove(id uint64) {
	s.mu.Lock()
	w := s.watches[id]
	s.mu.Unlock()
	if w != nil {
		s.forget(w)
	}
}

// forget removes a watch. It returns false if the watch was removed before.
func (s *eventStream) forget(w *eventWatch) bool {
	s.mu.Lock()
	known := !s.closed && !w.gone
	if known {
		w.gone = true
		delete(s.watches, w.id)
	}
	s.mu.Unlock()
	if known {
		w.unfollow()
		s.releaseWatches(1)
	}
	return known
}

// catchUp catches up with the leader in the background, then starts all waiting watches together.
func (s *eventStream) catchUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.catching || len(s.behind) == 0 {
		return
	}
	s.catching = true
	s.spawn(func() {
		for {
			s.mu.Lock()
			watches := s.behind
			s.behind = nil
			s.catching = len(watches) > 0
			s.mu.Unlock()
			if len(watches) == 0 {
				return
			}
			if err := s.service.backend.CatchUp(s.ctx); err != nil {
				for _, w := range watches {
					if s.forget(w) {
						if refused := s.answer(w.ended(err)); refused != nil {
							s.cancel(refused)
						}
					}
				}
				continue
			}
			s.mu.Lock()
			for _, w := range watches {
				s.begin(w)
			}
			s.mu.Unlock()
		}
	})
}

// collect builds the next message, or returns nil if there is nothing to send. It takes one page
// from each watch round-robin until the message is full.
func (s *eventStream) collect() *pb.WatchEventsResponse {
	response := &pb.WatchEventsResponse{}
	s.mu.Lock()
	n := min(len(s.answers), registry.WatchPageRows)
	response.Watched, s.answers = s.answers[:n:n], s.answers[n:]
	s.mu.Unlock()
	for bytes := 0; bytes < registry.WatchPageBytes; {
		w, mayHaveEvents := s.next()
		if w == nil {
			break
		}
		if watched := s.read(w, mayHaveEvents); watched != nil {
			response.Watched = append(response.Watched, watched)
			bytes += proto.Size(watched)
		}
	}
	if len(response.Watched) == 0 {
		return nil
	}
	return response
}

// next dequeues a ready watch and reports whether it has credit for a page of events.
func (s *eventStream) next() (*eventWatch, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.ready) > 0 {
		w := s.ready[0]
		s.ready[0] = nil
		s.ready = s.ready[1:]
		w.queued = false
		if !w.gone {
			return w, w.credit > 0
		}
	}
	return nil, false
}

// read returns a watch's next page of events or its termination notice, or nil if nothing is new.
func (s *eventStream) read(w *eventWatch, mayHaveEvents bool) *pb.WatchedEvents {
	if w.told && !mayHaveEvents {
		return nil
	}
	page, err := s.service.backend.WatchEvents(callerOf(s.ctx), w.watch)
	if err != nil {
		if !s.forget(w) {
			return nil
		}
		return w.ended(err)
	}
	if !mayHaveEvents {
		page.Events = nil
	}
	if w.told && len(page.Events) == 0 {
		return nil
	}
	w.told = true
	w.watch.After.Life = page.Life
	if n := len(page.Events); n > 0 {
		w.watch.After.Sequence = page.Events[n-1].Sequence
		s.mu.Lock()
		w.credit--
		if page.More && w.credit > 0 {
			s.enqueue(w)
		}
		s.mu.Unlock()
	}
	return &pb.WatchedEvents{Id: w.id, Life: page.Life, Events: wire.EventsToPB(page.Events)}
}
