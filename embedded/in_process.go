package embedded

import (
	"context"
	"errors"
	"net"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/holdfast-registry/holdfast/client"
)

const (
	// placeholderAddr is what a node without an address has in the list of members. Nothing listens
	// there, and nothing dials it.
	placeholderAddr = "127.0.0.1:1"
	// inProcessBuffer is the size of each direction of a connection.
	inProcessBuffer = 256 << 10
)

// inProcessNetwork connects a node to its own client without a port, which every local user could reach.
type inProcessNetwork struct {
	// current changes if the node restarts in place.
	current atomic.Pointer[bufconn.Listener]
}

func (p *inProcessNetwork) listen() net.Listener {
	listener := bufconn.Listen(inProcessBuffer)
	p.current.Store(listener)
	return inProcessListener{listener}
}

func (p *inProcessNetwork) clientOption() client.Option {
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return p.current.Load().DialContext(ctx) }
	return client.WithDialOptions(dialerOption{grpc.WithContextDialer(dial)})
}

type inProcessListener struct{ net.Listener }

// DialContext is how the node dials other members, which could not connect back.
func (inProcessListener) DialContext(context.Context, string, string) (net.Conn, error) {
	return nil, errors.New("this embedded node has no address: set Addr or Peers")
}

// dialerOption tells the client that an option observes no calls, so that pipelining stays on.
type dialerOption struct{ grpc.DialOption }

func (dialerOption) OnlyDials() {}
