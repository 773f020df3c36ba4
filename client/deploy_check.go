package client

import (
	"context"
	"net"
	"path"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// disconnected returns the arguments that replace those of [Dial] under `holdfast job check`. The
// client then needs no credentials, and rejects every call without opening a connection.
func disconnected() (addrs []string, opts []Option) {
	reject := func(method string) error { return wire.ErrorToStatus(rules.RejectedByCheck(path.Base(method))) }
	unary := func(_ context.Context, method string, _, _ any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		return reject(method)
	}
	stream := func(_ context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, method string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
		return nil, reject(method)
	}
	dial := func(context.Context, string) (net.Conn, error) { return nil, rules.RejectedByCheck("a connection") }
	return []string{"127.0.0.1:1"}, []Option{ // the address is never dialed
		WithoutSessions(),
		WithDialOptions(grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(stream), grpc.WithContextDialer(dial)),
	}
}
