package transport

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// stillConn is the connection of a client that stands still from some moment on:
// it takes what comes from then on, and answers nothing.
type stillConn struct {
	net.Conn
	still *atomic.Bool
}

func (c stillConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if err != nil || !c.still.Load() {
			return n, err
		}
	}
}

// TestAClientThatStandsStillIsHandedNothing: its call for work ends soon, and not
// only with the time that it wanted to wait.
func TestAClientThatStandsStillIsHandedNothing(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	fake, begun, ended := newFake("n1", true), make(chan struct{}), make(chan struct{})
	fake.set(nil, func(ctx context.Context) {
		close(begun)
		<-ctx.Done()
		close(ended)
	})
	_, addr := serveConfig(t, ServerConfig{Backend: fake})
	still := new(atomic.Bool)
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			return stillConn{conn, still}, err
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		_, _ = pb.NewRegistryClient(conn).ClaimNext(ctx, &pb.ClaimNextRequest{
			Owner: &pb.LeaseOwnerIdentity{OwnerId: "o", IncarnationId: "i"}, TtlMs: 1000, Limit: 1, WaitMs: 60_000,
		})
	}()
	<-begun
	still.Store(true)
	select {
	case <-ended:
	case <-time.After(patience):
		t.Error("the call still waits for work")
	}
}
