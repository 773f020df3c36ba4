package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// network connects hosts in memory. Like TCP, a connection delivers its bytes in order or breaks,
// and holds them back while its link is cut.
type network struct {
	mu        sync.Mutex
	listeners map[netip.Addr]*endpoint
	conns     map[*conn]struct{}
	// cuts counts the faults that cut each link, and delays holds the added latency of each host.
	cuts   map[link]int
	delays map[netip.Addr]time.Duration
	// restored is closed and replaced whenever a cut is removed.
	restored chan struct{}
	lastPort uint16
}

// link is one direction between two hosts.
type link struct{ from, to netip.Addr }

func (l link) reversed() link { return link{l.to, l.from} }

// The one-way latency of a healthy link.
const minLatency, maxLatency = 100 * time.Microsecond, time.Millisecond

// nodePort is the port of every listener.
const nodePort = 1

func newNetwork() *network {
	return &network{
		listeners: make(map[netip.Addr]*endpoint), conns: make(map[*conn]struct{}),
		cuts: make(map[link]int), delays: make(map[netip.Addr]time.Duration), restored: make(chan struct{}),
	}
}

// cut delays the traffic on links until restore is called.
func (n *network) cut(links ...link) (restore func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range links {
		n.cuts[l]++
	}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, l := range links {
			n.cuts[l]--
		}
		close(n.restored)
		n.restored = make(chan struct{})
		for c := range n.conns {
			c.wake()
		}
	}
}

// slow delays each write from or to a host by up to most, so that connections overtake each other.
func (n *network) slow(host netip.Addr, most time.Duration) (restore func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[host] += most
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.delays[host] -= most
	}
}

// reset breaks the connections over links, and drops the bytes in flight.
func (n *network) reset(links ...link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		for _, l := range links {
			if c.link == l {
				c.abort()
			}
		}
	}
}

// latency draws the delay of one write. n.mu must be held.
func (n *network) latency(l link) time.Duration {
	return minLatency + rand.N(maxLatency-minLatency+n.delays[l.from]+n.delays[l.to])
}

// endpoint is one process's access to the network. It is a [net.Listener] that also dials.
type endpoint struct {
	network *network
	host    netip.Addr
	backlog chan net.Conn
	// unlistened is closed by Close, and killed by kill.
	unlistened, killed chan struct{}
}

// attach returns the endpoint of a new process on a host.
func (n *network) attach(host netip.Addr) *endpoint {
	e := &endpoint{network: n, host: host, backlog: make(chan net.Conn, 128), unlistened: make(chan struct{}), killed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[host] = e
	return e
}

// kill ends the process as far as others can tell: its connections break, and it gets no new ones.
func (e *endpoint) kill() {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if isClosed(e.killed) {
		return
	}
	close(e.killed)
	for c := range e.network.conns {
		if c.owner == e {
			c.fail()
			c.peer.receive(segment{end: syscall.ECONNRESET})
		}
	}
}

// Accept implements [net.Listener].
func (e *endpoint) Accept() (net.Conn, error) {
	select {
	case c := <-e.backlog:
		return c, nil
	case <-e.unlistened:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (e *endpoint) Close() error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if !isClosed(e.unlistened) {
		close(e.unlistened)
	}
	return nil
}

// Addr implements [net.Listener].
func (e *endpoint) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(e.host, nodePort))
}

// DialContext connects to a listener. It waits while either direction is cut.
func (e *endpoint) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	target, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	time.Sleep(2 * minLatency)
	for {
		c, restored, err := e.connect(target.Addr())
		if restored == nil {
			return c, err
		}
		select {
		case <-restored:
		case <-ctx.Done():
			return nil, fmt.Errorf("dial %s: %w", addr, ctx.Err())
		}
	}
}

// connect makes one attempt. If the link is cut, it returns a channel to wait on instead.
func (e *endpoint) connect(to netip.Addr) (_ net.Conn, restored <-chan struct{}, _ error) {
	n, out := e.network, link{e.host, to}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cuts[out] > 0 || n.cuts[out.reversed()] > 0 {
		return nil, n.restored, nil
	}
	listener := n.listeners[to]
	if isClosed(e.killed) || listener == nil || isClosed(listener.killed) || isClosed(listener.unlistened) || len(listener.backlog) == cap(listener.backlog) {
		return nil, nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	n.lastPort++
	dialed, accepted := newConn(e, out, n.lastPort), newConn(listener, out.reversed(), nodePort)
	dialed.peer, accepted.peer = accepted, dialed
	n.conns[dialed], n.conns[accepted] = struct{}{}, struct{}{}
	listener.backlog <- accepted
	return dialed, nil, nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
