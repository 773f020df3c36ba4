// Package sockettest lets tests in real and in simulated time share their fixtures. It connects
// them over loopback sockets, or over a simulated network inside [Simulate].
package sockettest

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
)

// networks maps each *testing.T in simulated time to its *network.
var networks sync.Map

type network struct {
	*simnet.Network
	hosts atomic.Uint32
	// caller dials all connections, so that they come from one address, as on loopback.
	caller *simnet.Endpoint
}

// networkOf returns nil if t runs in real time.
func networkOf(t *testing.T) *network {
	found, _ := networks.Load(t)
	n, _ := found.(*network)
	return n
}

func (n *network) newHost() *simnet.Endpoint {
	number := n.hosts.Add(1)
	return n.Attach(netip.AddrFrom4([4]byte{127, 1, byte(number >> 8), byte(number)}))
}

// Simulate is [simtime.Test] with a simulated network. Under the race detector, both the clock and
// the sockets are real.
func Simulate(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	simtime.Test(t, func(t *testing.T) {
		if simtime.Enabled {
			n := &network{Network: simnet.New()}
			n.caller = n.newHost()
			networks.Store(t, n)
			t.Cleanup(func() { networks.Delete(t) })
		}
		f(t)
	})
}

// RunSimulated calls [Simulate] in a subtest.
func RunSimulated(t *testing.T, name string, f func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Simulate(t, f) })
}

// Listen listens on a free address until the test finishes.
func Listen(t *testing.T) net.Listener {
	t.Helper()
	if n := networkOf(t); n != nil {
		host := n.newHost()
		t.Cleanup(func() { host.Close() })
		return host
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return listener
}

// IsSimulated reports whether only a [Dialer] reaches the listeners of t.
func IsSimulated(t *testing.T) bool { return networkOf(t) != nil }

// Dialer returns a function that connects to the listeners of t.
func Dialer(t *testing.T) func(ctx context.Context, addr string) (net.Conn, error) {
	dial := new(net.Dialer).DialContext
	if n := networkOf(t); n != nil {
		dial = n.caller.DialContext
	}
	return func(ctx context.Context, addr string) (net.Conn, error) { return dial(ctx, "tcp", addr) }
}
