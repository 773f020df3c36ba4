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
	// responseSent is when a response has usually left the node. A client that misses it calls again.
	responseSent = 20 * time.Millisecond
)

// lockWaits limits the calls that wait for locks or observe them to half of the calls and connections,
// of the node and of each caller. A holder needs the rest to renew and release its lease.
type lockWaits struct {
	mu           sync.Mutex
	calls, conns *quota
	// crowdedUntil, relative to started, is set whenever a wait is denied.
	crowdedUntil atomic.Int64
}

// connLocks says how a connection is used for locks.
type connLocks struct {
	// waits counts the waiting calls. The mutex of [lockWaits] guards it.
	waits int
	// delayedUntil is set when a wait is denied, and holdsUntil from a grant or a renewal until a release.
	// Both are relative to started.
	delayedUntil, holdsUntil atomic.Int64
	// freeCancels has one for each wait that has not returned by itself. A client that cancels thousands
	// of waits is no rapid reset, and pausing its connection would delay its renewals.
	freeCancels atomic.Int64
}

// charged returns how many of these canceled calls count toward the rate limit.
func (l *connLocks) charged(canceled int) int {
	free := min(int64(canceled), max(0, l.freeCancels.Load()))
	l.freeCancels.Add(-free)
	return canceled - int(free)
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

// beginLockWait returns why a call may not wait, and a function to call when the call ends.
func beginLockWait(ctx context.Context, request any) (end func(), denied *registry.Error) {
	conn := connOfCall(ctx)
	if conn == nil || !waits(request) {
		return func() {}, nil
	}
	all := &conn.owner.lockWaits
	if denied = all.begin(conn); denied != nil {
		until := int64(time.Since(started) + crowdedFor)
		all.crowdedUntil.Store(until)
		conn.locks.delayedUntil.Store(until)
		return func() { time.AfterFunc(responseSent, conn.makeRoom) }, denied
	}
	conn.locks.freeCancels.Add(1)
	return func() {
		all.end(conn)
		if ctx.Err() == nil {
			conn.locks.freeCancels.Add(-1)
		}
	}, nil
}

// makeRoom closes the idle connection of a delayed waiter if connections are scarce, so that a holder
// which has to reconnect finds room.
func (c *clientConn) makeRoom() {
	number := c.owner.number
	if c.evictionRank() != busy && !number.hasRoom(c.caller, number.limit/4) {
		c.cut()
	}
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

// holdsFor records how long the connection's client holds a lease. c may be nil.
func (c *clientConn) holdsFor(ttlMs uint64) {
	if c != nil {
		c.locks.holdsUntil.Store(int64(time.Since(started) + time.Duration(ttlMs)*time.Millisecond))
	}
}

// limitLockWaits is the interceptor. It runs on the node that has the client's connection, before a call
// is forwarded. Beyond the limit, a call gets only what is there at once.
func limitLockWaits(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (answer any, err error) {
	switch request := request.(type) {
	case *pb.AcquireLockRequest:
		return limitWaiter(ctx, request, handle)
	case *pb.AwaitLockChangesRequest:
		return limitObserver(ctx, request, handle)
	case *pb.CompleteProcessLeaseRequest: // the next renewal of another lease marks the connection again
		connOfCall(ctx).holdsFor(0)
	case *pb.RenewProcessLeaseRequest:
		if answer, err = handle(ctx, request); err == nil {
			connOfCall(ctx).holdsFor(request.GetTtlMs())
		}
		return answer, err
	}
	return handle(ctx, request)
}

func limitWaiter(ctx context.Context, request *pb.AcquireLockRequest, handle grpc.UnaryHandler) (any, error) {
	end, denied := beginLockWait(ctx, request)
	defer end()
	if denied != nil {
		request.WaitMs = 0 // the leader then responds with a place and a delay
	}
	answer, err := handle(ctx, request)
	if response, _ := answer.(*pb.AcquireLockResponse); response.GetOutcome().GetAcquired() != nil {
		connOfCall(ctx).holdsFor(request.GetTtlMs())
	}
	return answer, err
}

func limitObserver(ctx context.Context, request *pb.AwaitLockChangesRequest, handle grpc.UnaryHandler) (any, error) {
	end, denied := beginLockWait(ctx, request)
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
