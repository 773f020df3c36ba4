package client

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
)

// dialBalanced returns a client with one address. Its connections lead to first until that has
// received a call, and then to a healthy node.
func dialBalanced(t *testing.T, first answerFunc, opts ...Option) *Client {
	t.Helper()
	bad, healthy := newFakeNode(t, first), newFakeNode(t, ok(registry.AnswerInfo{}))
	balancer := grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		if bad.calls() > 0 {
			addr = healthy.addr
		}
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	})
	return mustDial(t, []string{bad.addr}, append(opts, WithDialOptions(balancer))...)
}

func TestReconnect_LeavesAHungNode(t *testing.T) {
	t.Parallel()
	mustCall(t, dialBalanced(t, hang(t), WithAttemptTimeout(400*time.Millisecond)), readCall)
}

func TestReconnect_LeavesANodeWithoutALeader(t *testing.T) {
	for _, name := range []string{"CallInFlightFinishes", "CloseEndsCallInFlight"} {
		t.Run(name, func(t *testing.T) {
			var cutOff atomic.Bool
			arrived, respond, written := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			c := dialBalanced(t, func(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
				if cutOff.Swap(true) {
					return nil, registry.AnswerInfo{}, failure(registry.CodeNoLeader)
				}
				close(arrived)
				select {
				case <-respond:
				case <-ctx.Done():
				}
				return responseTo(request), registry.AnswerInfo{}, nil
			})
			old := c.targets.given[0].conn
			go func() { written <- writeCall(t.Context(), c) }()
			<-arrived
			mustCall(t, c, readCall)

			if name == "CloseEndsCallInFlight" {
				c.Close()
			} else {
				close(respond)
				if err := <-written; err != nil {
					t.Error(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), patience/2) // before the write times out
			defer cancel()
			if !old.WaitForStateChange(ctx, connectivity.Ready) {
				t.Error("the old connection is still open")
			}
		})
	}
}
