package transport

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

const (
	// observerRetryMs is when an observer that could not wait should call again.
	observerRetryMs = 1000
	// crowdedFor is how long after a denied wait its client may be redialing.
	crowdedFor = 5 * time.Second
)

// lockWaits limits the calls that wait for locks or observe them to half of the calls and connections,
// of the node and of each caller. A holder needs the rest to renew and release its lease.
type lockWaits struct {
	mu           sync.Mutex
	calls, conns *quota
	// crowdedUntil, relative to started, is set whenever a wait is denied.
	crowdedUntil atomic.Int64
}

// connLocks says how a connection is used for locks. Times are relative to started.
type connLocks struct {
	// waits counts the waiting calls. The mutex of [lockWaits] guards it.
	waits int
	// delayedUntil is set when a wait is denied, and holdsUntil when a lease is acquired or renewed.
	delayedUntil, holdsUntil atomic.Int64
}

// evictionRank is idleSince, except while waiters crowd the node. The connections of delayed waiters
// then go first, and those of holders stay, although they are idle between two renewals.
func (c *clientConn) evictionRank() int64 {
	since, now := c.idleSince.Load(), int64(time.Since(started))
	switch {
	case since == busy || now >= c.owner.lockWaits.crowdedUntil.Load():
		return since
	case now < c.locks.holdsUntil.Load():
		return busy
	case now < c.locks.delayedUntil.Load():
		return math.MinInt64
	}
	return since
}

// noteLease records that the connection's client needs it to renew a lease. c may be nil.
func (c *clientConn) noteLease(ttlMs uint64) {
	if c != nil {
		ttl := time.Duration(min(ttlMs, registry.MaxLeaseTTLMs)) * time.Millisecond
		c.locks.holdsUntil.Store(max(c.locks.holdsUntil.Load(), int64(time.Since(started)+ttl)))
	}
}

func newLockWaits(limits Limits) lockWaits {
	return lockWaits{calls: newQuota("waiting calls", limits.Calls/2), conns: newQuota("connections with waiting calls", limits.Connections/2)}
}

func (w *lockWaits) begin(conn *clientConn) *registry.Error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if rejected := w.calls.take(conn.caller); rejected != nil {
		return rejected
	}
	if conn.locks.waits == 0 {
		if rejected := w.conns.take(conn.caller); rejected != nil {
			w.calls.give(conn.caller, 1)
			return rejected
		}
	}
	conn.locks.waits++
	return nil
}

func (w *lockWaits) end(conn *clientConn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls.give(conn.caller, 1)
	conn.locks.waits--
	if conn.locks.waits == 0 {
		w.conns.give(conn.caller, 1)
	}
}

// beginLockWait returns why a call may not wait, or else a function that ends the wait. c may be nil.
func (c *clientConn) beginLockWait(request any) (end func(), denied *registry.Error) {
	if c == nil || !waits(request) {
		return func() {}, nil
	}
	all := &c.owner.lockWaits
	if denied = all.begin(c); denied == nil {
		return func() { all.end(c) }, nil
	}
	until := int64(time.Since(started) + crowdedFor)
	all.crowdedUntil.Store(until)
	c.locks.delayedUntil.Store(until)
	return func() {}, denied
}

// limitLockWaits is the interceptor. It runs on the node that has the client's connection, before a call
// is forwarded. Beyond the limit, a call gets only what is there at once.
func limitLockWaits(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	switch request := request.(type) {
	case *pb.RenewProcessLeaseRequest:
		connOfCall(ctx).noteLease(request.GetTtlMs())
	case *pb.AcquireLockRequest:
		return limitWaiter(ctx, request, handle)
	case *pb.AwaitLockChangesRequest:
		return limitObserver(ctx, request, handle)
	}
	return handle(ctx, request)
}

func limitWaiter(ctx context.Context, request *pb.AcquireLockRequest, handle grpc.UnaryHandler) (any, error) {
	conn := connOfCall(ctx)
	end, denied := conn.beginLockWait(request)
	defer end()
	if denied != nil {
		request.WaitMs = 0 // the leader then responds with a place and a delay
	}
	answer, err := handle(ctx, request)
	if response, _ := answer.(*pb.AcquireLockResponse); response.GetOutcome().GetAcquired() != nil {
		conn.noteLease(request.GetTtlMs())
	}
	return answer, err
}

func limitObserver(ctx context.Context, request *pb.AwaitLockChangesRequest, handle grpc.UnaryHandler) (any, error) {
	end, denied := connOfCall(ctx).beginLockWait(request)
	defer end()
	if denied == nil {
		return handle(ctx, request)
	}
	request.WaitMs = 0
	answer, err := handle(ctx, request)
	response, _ := answer.(*pb.AwaitLockChangesResponse)
	if changes := response.GetChanges(); err != nil || changes.GetRelist() || len(changes.GetLocks()) > 0 {
		return answer, err
	}
	denied.Fields.RetryAfterMs = new(uint64(observerRetryMs))
	return nil, denied
}
