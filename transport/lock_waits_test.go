package transport

import (
	"context"
	"log/slog"
	"math"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

type connFrom struct {
	net.Conn
	host string
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.host), Port: 1} }

func TestLimitLockWaits(t *testing.T) {
	// Each part has a node of its own, because a denied wait may close its connection later.
	newNode := func() *clients {
		return newClients(Limits{Connections: 8, Calls: 16}, NewMetrics(), slog.New(slog.DiscardHandler))
	}
	all := newNode()
	connect := func(host string) *clientConn {
		near, far := net.Pipe()
		t.Cleanup(func() { far.Close() })
		conn, rejected := all.admit(connFrom{near, host})
		if rejected != nil {
			t.Fatal(rejected)
		}
		return conn
	}
	var response any
	// call runs during while the call is in flight.
	call := func(conn *clientConn, request any, during func()) error {
		ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: conn.RemoteAddr()})
		_, err := limitLockWaits(ctx, request, nil, func(context.Context, any) (any, error) {
			during()
			return response, nil
		})
		return err
	}
	// waiting makes one call on each connection, all at once, and counts those that may wait.
	var waiting func(conns ...*clientConn) int
	waiting = func(conns ...*clientConn) (count int) {
		if len(conns) == 0 {
			return 0
		}
		request := &pb.AcquireLockRequest{WaitMs: 1}
		if err := call(conns[0], request, func() { count = int(request.WaitMs) + waiting(conns[1:]...) }); err != nil {
			t.Error(err)
		}
		return count
	}
	a1, a2, a3, b1, b2, c1 := connect("10.0.0.1"), connect("10.0.0.1"), connect("10.0.0.1"), connect("10.0.0.2"), connect("10.0.0.2"), connect("10.0.0.3")
	for what, test := range map[string]struct{ got, want int }{
		"the calls of a host":       {waiting(a1, a1, a1, a1, a1, a1), 4},
		"the calls of all":          {waiting(a1, a1, a1, a1, b1, b1, b1, c1, c1, c1), 8},
		"the connections of a host": {waiting(a1, a2, a3), 2},
		"all connections":           {waiting(a1, a2, b1, b2, c1), 4},
	} {
		if test.got != test.want {
			t.Errorf("%s: %d calls wait, want %d", what, test.got, test.want)
		}
	}

	all = newNode()
	a1, a2, a3 = connect("10.0.0.1"), connect("10.0.0.1"), connect("10.0.0.1")
	observeBeyondTheLimit := func() (err error) {
		observe := func() any { return &pb.AwaitLockChangesRequest{WaitMs: 1} }
		_ = call(a1, observe(), func() { _ = call(a2, observe(), func() { err = call(a3, observe(), func() {}) }) })
		return err
	}
	if err := observeBeyondTheLimit(); registry.CodeOf(err) != registry.CodeOverloaded {
		t.Errorf("without a change, an observer got %v", err)
	}
	response = &pb.AwaitLockChangesResponse{Changes: &pb.LockChanges{Relist: true}}
	if err := observeBeyondTheLimit(); err != nil {
		t.Errorf("with a change, an observer got %v", err)
	}

	// The host has three of its four connections, so that of its delayed observer makes room.
	<-a3.done

	all = newNode()
	b1, b2 = connect("10.0.0.2"), connect("10.0.0.2")
	// b1 has been idle the longest, but holds a lease until it releases that.
	_ = call(b1, &pb.RenewProcessLeaseRequest{TtlMs: 3_600_000}, func() {})
	b1.idleSince.Store(int64(-time.Hour))
	all.lockWaits.crowdedUntil.Store(math.MaxInt64)
	b2.locks.delayedUntil.Store(math.MaxInt64)
	if !all.closeIdle("10.0.0.2") || !b2.closed || all.closeIdle("10.0.0.2") {
		t.Error("the holder's connection was closed, or the delayed waiter's was not")
	}
	_ = call(b1, &pb.CompleteProcessLeaseRequest{}, func() {})
	if !all.closeIdle("10.0.0.2") {
		t.Error("the connection is still kept after the release")
	}

	canceled, cancel := context.WithCancel(peer.NewContext(t.Context(), &peer.Peer{Addr: c1.RemoteAddr()}))
	end, _ := beginLockWait(canceled, &pb.AcquireLockRequest{WaitMs: 1})
	cancel()
	end()
	if first, second := c1.locks.charged(3), c1.locks.charged(3); first != 2 || second != 3 {
		t.Errorf("after one canceled wait, %d and then %d of three cancellations count", first, second)
	}
}
