package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// maxOutstanding bounds the in-flight writes of a session. It is below the number of responses that
// the cluster caches, because the cluster learns which it may drop only from the next write.
const maxOutstanding = registry.MaxSessionAnswers * 3 / 4

// closeTimeout bounds how long Close tries to close sessions. The rest are left to expire.
const closeTimeout = time.Second

// sessionPool holds the client sessions from which request IDs are drawn: one, unless very many
// writes are in flight, or large responses pile up behind a slow one.
type sessionPool struct {
	open func(context.Context) (string, error)

	mu       sync.Mutex
	sessions []*openSession
	// opening is not nil while a session is being opened, and closed at the end of
	// that.
	opening chan struct{}
}

// openSession is one session with its outstanding writes.
type openSession struct {
	id string
	// next is the sequence number of the next write. floor is the lowest one that
	// is outstanding, or next. finished holds the finished ones above floor.
	next, floor uint64
	finished    map[uint64]bool
	// fullAt is the floor at which the cluster had no room for another response, or 0.
	fullAt uint64
}

// ticket is a sequence number of a session, for one write and its retries.
type ticket struct {
	pool     *sessionPool
	session  *openSession
	sequence uint64
}

// take returns a ticket. It opens a session if none has room.
func (p *sessionPool) take(ctx context.Context) (*ticket, error) {
	for {
		p.mu.Lock()
		for _, s := range p.sessions {
			if s.next-s.floor < maxOutstanding && s.floor > s.fullAt {
				t := &ticket{pool: p, session: s, sequence: s.next}
				s.next++
				p.mu.Unlock()
				return t, nil
			}
		}
		opening := p.opening
		if opening == nil {
			p.opening = make(chan struct{})
		}
		p.mu.Unlock()
		if opening == nil {
			if err := p.openOne(ctx); err != nil {
				return nil, err
			}
			continue
		}
		select {
		case <-opening:
		case <-ctx.Done():
			return nil, registry.Errorf(registry.CodeNoLeader, registry.Fields{},
				"nothing was sent: the call was interrupted while opening a client session: %v", ctx.Err())
		}
	}
}

func (p *sessionPool) openOne(ctx context.Context) error {
	id, err := p.open(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.opening)
	p.opening = nil
	if err == nil {
		p.sessions = append(p.sessions, &openSession{id: id, next: 1, floor: 1, finished: map[uint64]bool{}})
	}
	return err
}

// drop removes a session that has expired.
func (p *sessionPool) drop(gone *openSession) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sessions = slices.DeleteFunc(p.sessions, func(s *openSession) bool { return s == gone })
}

// close closes all sessions, or gives up after closeTimeout.
func (p *sessionPool) close(closeSession func(ctx context.Context, id string) error) {
	p.mu.Lock()
	sessions := p.sessions
	p.sessions = nil
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	var closing sync.WaitGroup
	for _, s := range sessions {
		closing.Go(func() { _ = closeSession(ctx, s.id) })
	}
	closing.Wait()
}

// stamp returns the request ID with the session's current floor.
func (t *ticket) stamp() *pb.SessionStamp {
	t.pool.mu.Lock()
	defer t.pool.mu.Unlock()
	return &pb.SessionStamp{Id: t.session.id, Sequence: t.sequence, Floor: t.session.floor}
}

// done marks the write as finished. The floor rises to the lowest outstanding write, and the
// cluster drops the cached responses below it.
func (t *ticket) done() {
	t.pool.mu.Lock()
	defer t.pool.mu.Unlock()
	s := t.session
	s.finished[t.sequence] = true
	for s.finished[s.floor] {
		delete(s.finished, s.floor)
		s.floor++
	}
}

// sessionFullField identifies the Overloaded error of a session whose cached responses are too large.
const sessionFullField = "session.answer_bytes"

// leaveFullSession gives the ticket up, and keeps new writes out of its session until the floor
// rises. A long poll can hold the floor for a minute, which is longer than most leases last.
func (t *ticket) leaveFullSession() {
	t.pool.mu.Lock()
	t.session.fullAt = t.session.floor
	t.pool.mu.Unlock()
	t.done()
}

// stampable is a request that can carry a request ID.
type stampable interface{ GetSession() *pb.SessionStamp }
