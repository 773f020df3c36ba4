package transport

import (
	"context"
	"log/slog"
	"net"
	"testing"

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
	all := newClients(Limits{Connections: 8, Calls: 16}, NewMetrics(), slog.New(slog.DiscardHandler))
	connect := func(host string) *clientConn {
		near, far := net.Pipe()
		t.Cleanup(func() { far.Close() })
		conn, rejected := all.admit(connFrom{near, host})
		if rejected != nil {
			t.Fatal(rejected)
		}
		return conn
	}
	// call runs during while the call is in flight.
	call := func(conn *clientConn, request any, during func()) error {
		ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: conn.RemoteAddr()})
		_, err := limitLockWaits(ctx, request, nil, func(context.Context, any) (any, error) {
			during()
			return nil, nil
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

	observe := &pb.AwaitLockChangesRequest{WaitMs: 1}
	var beyond error
	_ = call(a1, observe, func() { _ = call(a2, observe, func() { beyond = call(a3, observe, func() {}) }) })
	if registry.CodeOf(beyond) != registry.CodeOverloaded {
		t.Errorf("an observer beyond the limit got %v", beyond)
	}
	a3.begin(1)
	a3.end(1)
	if !all.closeIdle("10.0.0.1") || !a3.closed {
		t.Error("the connection of a delayed waiter cannot make room for another")
	}
}
