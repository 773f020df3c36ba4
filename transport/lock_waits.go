package transport

import (
	"context"
	"sync"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// observerRetryMs is when an observer that could not wait should call again.
const observerRetryMs = 1000

// lockWaits limits the calls that wait for locks or observe them to half of the calls and connections,
// of the node and of each caller. A holder needs the rest to renew and release its lease.
type lockWaits struct {
	mu           sync.Mutex
	calls, conns *quota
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
	if conn.lockWaits == 0 {
		if rejected := w.conns.take(conn.caller); rejected != nil {
			w.calls.give(conn.caller, 1)
			return rejected
		}
	}
	conn.lockWaits++
	return nil
}

func (w *lockWaits) end(conn *clientConn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls.give(conn.caller, 1)
	conn.lockWaits--
	if conn.lockWaits == 0 {
		w.conns.give(conn.caller, 1)
	}
}

// limitLockWaits is the interceptor. It runs on the node that has the client's connection, before a call
// is forwarded. Beyond the limit, a waiter still gets the lock if its turn has come, and otherwise its
// place and a delay.
func limitLockWaits(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	acquire, acquires := request.(*pb.AcquireLockRequest)
	_, observes := request.(*pb.AwaitLockChangesRequest)
	if !acquires && !observes || !waits(request) || connOfCall(ctx) == nil {
		return handle(ctx, request)
	}
	conn := connOfCall(ctx)
	rejected := conn.owner.lockWaits.begin(conn)
	if rejected == nil {
		defer conn.owner.lockWaits.end(conn)
		return handle(ctx, request)
	}
	conn.delayed.Store(true)
	if observes {
		rejected.Fields.RetryAfterMs = new(uint64(observerRetryMs))
		return nil, rejected
	}
	acquire.WaitMs = 0
	return handle(ctx, request)
}
