package client

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// sharedQueue gathers concurrent writes of type T, with results of type R, into one call. It adds no
// delay: writes accumulate only while earlier calls are in flight.
type sharedQueue[T, R any] struct {
	// send makes one call. It sets the results of the writes, or returns the error of all.
	send func(group []*sharedWrite[T, R]) error
	// limit is the size of the largest group.
	limit int

	mu      sync.Mutex
	waiting []*sharedWrite[T, R]
	senders int
	// aloneUntil disables sharing for a while after the cluster reported the call as unsupported.
	aloneUntil time.Time
}

type sharedWrite[T, R any] struct {
	item   T
	caller context.Context
	// done is closed once result and err are set.
	done   chan struct{}
	result R
	err    error
}

const (
	// maxSenders lets one group fill and travel while another is being committed.
	maxSenders = 2
	// maxQueueTime bounds the wait behind calls that hang. After it, a write is sent on its own.
	maxQueueTime = 250 * time.Millisecond
	// A group of writes of maxSharedBytes stays far below the request size limit.
	maxSharedBytes = 2 << 10
)

// errSendAlone reports that a write must be sent in a call of its own.
var errSendAlone = errors.New("the write cannot share a call")

var errCallerLeft = errors.New("a caller canceled the shared call")

// mayShare reports whether a write of this size can share a call. It cannot if it needs its own
// context for call options, headers or interceptors.
func (c *Client) mayShare(ctx context.Context, bytes int) bool {
	if ctx == nil || ctx.Err() != nil || !c.options.pipeline || bytes > maxSharedBytes {
		return false
	}
	_, headers := metadata.FromOutgoingContext(ctx)
	options := registry.OptionsFrom(ctx)
	options.LargeValues, options.View = false, false // they have no effect on these writes
	return !headers && options == (registry.CallOptions{})
}

// write sends an item with others, and waits for its result. The call may outlive this one, so the
// item must share no memory with the caller.
func (q *sharedQueue[T, R]) write(ctx context.Context, item T) (none R, err error) {
	own := &sharedWrite[T, R]{item: item, caller: ctx, done: make(chan struct{})}
	q.mu.Lock()
	if !q.aloneUntil.IsZero() && time.Now().Before(q.aloneUntil) {
		q.mu.Unlock()
		return none, errSendAlone
	}
	q.waiting = append(q.waiting, own)
	if q.senders < maxSenders {
		q.senders++
		go q.sendAll()
	}
	q.mu.Unlock()
	select {
	case <-own.done:
		return own.result, own.err
	case <-ctx.Done():
	}
	if q.leave(own) {
		return none, errSendAlone // the single call then reports the context's error without sending
	}
	return none, withCause(ctx, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the call was canceled or timed out before a response arrived: the write may or may not have been applied"), false)
}

// sendAll sends groups until the queue is empty.
func (q *sharedQueue[T, R]) sendAll() {
	for group := q.take(); len(group) > 0; group = q.take() {
		sent := make(chan struct{})
		late := time.AfterFunc(maxQueueTime, func() { q.bypass(sent) })
		err := q.send(group)
		late.Stop()
		close(sent)
		if errors.Is(err, registry.ErrUnsupported) {
			q.mu.Lock()
			q.aloneUntil = time.Now().Add(retry.UpgradeInterval)
			q.mu.Unlock()
		}
		if err != nil && registry.IsDefinite(err) && !retry.Transient(err) || errors.Is(err, registry.ErrQuotaExceeded) {
			err = errSendAlone // one invalid item, or the group's size, must not fail the rest
		}
		for _, write := range group {
			if err != nil {
				write.err = err
			}
			close(write.done)
		}
	}
}

// bypass has the waiting writes sent singly, until a call that hangs has returned.
func (q *sharedQueue[T, R]) bypass(sent <-chan struct{}) {
	for tick := time.Tick(maxQueueTime); ; {
		q.mu.Lock()
		waiting := q.waiting
		q.waiting = nil
		q.mu.Unlock()
		for _, write := range waiting {
			write.err = errSendAlone
			close(write.done)
		}
		select {
		case <-tick:
		case <-sent:
			return
		}
	}
}

// groupContext returns the context of a shared call. It is canceled as soon as any caller's is, because
// a write must not be sent once its lease is no longer trusted.
func groupContext[T, R any](lifetime context.Context, group []*sharedWrite[T, R]) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(lifetime)
	leave := func() { cancel(errCallerLeft) }
	stops := make([]func() bool, len(group))
	for i, write := range group {
		stops[i] = context.AfterFunc(write.caller, leave)
		if write.caller.Err() != nil {
			leave()
		}
	}
	return ctx, func() {
		for _, stop := range stops {
			stop()
		}
		cancel(nil)
	}
}

// leave removes a write from the queue. It returns false if a sender has already taken it.
func (q *sharedQueue[T, R]) leave(write *sharedWrite[T, R]) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting, write)
	if i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	}
	return i >= 0
}

// take returns the next group. If that is empty, the sender must exit.
func (q *sharedQueue[T, R]) take() []*sharedWrite[T, R] {
	runtime.Gosched() // handlers that were started together can join the group
	q.mu.Lock()
	defer q.mu.Unlock()
	n := min(len(q.waiting), q.limit)
	group := q.waiting[:n:n]
	q.waiting = q.waiting[n:]
	if n == 0 {
		q.waiting = nil
		q.senders--
	}
	return group
}
