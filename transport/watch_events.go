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

// eventStream is one stream of WatchEvents. A change of a process queues its watches; the
// sender takes one watch after the other and reads the events behind its cursor from the
// state. So no event waits here for a client that does not read.
//
// Three goroutines work on it: one receives, one sends, and one catches up with
// the leader while there are watches that need it. The backend is never called under the
// lock, since it calls wake under a lock of its own.
type eventStream struct {
	*pushing
	service *watchService
	stream  grpc.BidiStreamingServer[pb.WatchEventsRequest, pb.WatchEventsResponse]

	mu      sync.Mutex
	closed  bool
	watches map[uint64]*eventWatch
	// ready are the watches to look at next, in turn.
	ready []*eventWatch
	// answers tell the client of watches that were refused or ended. They are sent before
	// events.
	answers []*pb.WatchedEvents
	// behind are the watches that begin once this node has caught up with the leader.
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
	// begun is set once this node is known to have the life that the client wants.
	begun bool
	// queued tells that the watch is in ready.
	queued bool
	gone   bool

	// Only the sender uses watch and told once the watch has begun.

	watch registry.EventWatch
	// told is set once the client was told which life it watches.
	told bool
}

func newEventStream(service *watchService, p *pushing, stream grpc.BidiStreamingServer[pb.WatchEventsRequest, pb.WatchEventsResponse]) *eventStream {
	return &eventStream{pushing: p, service: service, stream: stream, watches: make(map[uint64]*eventWatch), signal: make(chan struct{}, 1)}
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
	return s.push(func() error { return s.stream.Send(response) })
}

// close lets go of all watches, also of watches that are being added.
func (s *eventStream) close() {
	s.mu.Lock()
	s.closed = true
	watches := s.watches
	s.watches, s.ready, s.behind = nil, nil, nil
	s.mu.Unlock()
	for _, w := range watches {
		w.unfollow()
	}
	s.letGo(len(watches))
}

// letGo counts n fewer watches.
func (s *eventStream) letGo(n int) {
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

// add begins a watch. It follows the process before it reads the state, so that no change
// is missed between the two. An error ends the whole stream.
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
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "add.id", Value: &w.id}, "the stream has a watch %d already", w.id)
	case refusal != nil:
		w.unfollow()
		return s.answer(w.ended(refusal))
	}
	// If this node has the life that the client wants, its events can be sent at once. If it
	// has no process or another life, it may only be behind: the watch begins after catchUp.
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
		return false, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the stream has ended")
	}
	if s.watches[w.id] != nil {
		return true, nil
	}
	if limit, inStream := uint64(s.service.limits.PerStream), uint64(len(s.watches))+1; inStream > limit {
		return false, overLimit("watches", limit, inStream, "the stream has %d watches, which is the limit: end some, or open another stream", limit)
	}
	if refused := s.service.watches.take(s.caller); refused != nil {
		return false, refused
	}
	s.service.metrics.watches.Inc()
	s.watches[w.id] = w
	return false, nil
}

// ended makes the answer that a watch was refused or has ended.
func (w *eventWatch) ended(err error) *pb.WatchedEvents {
	return &pb.WatchedEvents{Id: w.id, Ended: wire.ErrorToPB(err)}
}

// answer queues an answer for the sender. It refuses more than PerStream unread ones: a
// refused watch does not count as a watch, so no other limit holds for them.
func (s *eventStream) answer(answer *pb.WatchedEvents) *registry.Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if limit := uint64(s.service.limits.PerStream); uint64(len(s.answers)) >= limit {
		return overLimit("watches", limit, limit+1, "%d refused watches are unread, which is the limit: the stream is cut off", limit)
	}
	s.answers = append(s.answers, answer)
	s.rouse()
	return nil
}

// rouse wakes the sender.
func (s *eventStream) rouse() {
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
	s.rouse()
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
		s.letGo(1)
	}
	return known
}

// catchUp waits until this node has caught up with the leader, and begins all watches that
// need it together.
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

// collect makes the next message, nil if there is nothing to send. It takes one
// page of each watch in turn, until the message is large enough.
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

// next takes the first watch that is ready, and tells whether a page of its
// events may be sent.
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

// read returns the next page of events of a watch, or that the watch has ended. It returns
// nil if there is no news.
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
