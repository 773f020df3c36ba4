// Package simnet is an in-memory network with faults, for tests in simulated time. A goroutine that
// waits on a real socket would stop the simulated clock.
package simnet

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

// Network connects hosts in memory. Like TCP, a connection delivers its bytes in order or breaks,
// and holds them back while its link is cut.
type Network struct {
	// OnWrite, if set before the first connection, sees every write.
	OnWrite func(link Link, data []byte)
	// Distance, if replaced before the first connection, returns the latency that a link has beyond that
	// of a local network.
	Distance func(Link) time.Duration

	mu        sync.Mutex
	listeners map[netip.Addr]*Endpoint
	conns     map[*conn]struct{}
	// cuts counts the faults that cut each link, and delays holds the added latency of each host.
	cuts map[Link]int
	// refusals counts the faults that refuse the dials over each link.
	refusals map[Link]int
	delays   map[netip.Addr]time.Duration
	// restored is closed and replaced whenever a cut is removed.
	restored chan struct{}
	lastPort uint16
}

// Link is one direction between two hosts.
type Link struct{ From, To netip.Addr }

// Reversed returns the opposite direction.
func (l Link) Reversed() Link { return Link{l.To, l.From} }

// The one-way latency of a healthy link in a local network.
const minLatency, MaxLatency = 100 * time.Microsecond, time.Millisecond

// Port is the port of every listener.
const Port = 1

// New returns a network without hosts.
func New() *Network {
	return &Network{
		Distance:  func(Link) time.Duration { return 0 },
		listeners: make(map[netip.Addr]*Endpoint), conns: make(map[*conn]struct{}),
		cuts: make(map[Link]int), refusals: make(map[Link]int), delays: make(map[netip.Addr]time.Duration), restored: make(chan struct{}),
	}
}

// Cut delays the traffic on links until restore is called.
func (n *Network) Cut(links ...Link) (restore func()) {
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

// Slow delays each write from or to a host by up to most, so that connections overtake each other.
func (n *Network) Slow(host netip.Addr, most time.Duration) (restore func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[host] += most
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.delays[host] -= most
	}
}

// Reset breaks the connections over links, and drops the bytes in flight.
func (n *Network) Reset(links ...Link) {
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

// Refuse breaks the connections over links, and refuses dials over them until restore is called.
func (n *Network) Refuse(links ...Link) (restore func()) {
	count := func(change int) {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, l := range links {
			n.refusals[l] += change
		}
	}
	count(1)
	n.Reset(links...)
	return func() { count(-1) }
}

// ConnectedFor returns the age of the oldest connection that was dialed over a link and is open at both ends.
func (n *Network) ConnectedFor(link Link) (age time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.link == link && !c.dialed.IsZero() && c.peer.err == nil {
			age = max(age, time.Since(c.dialed))
		}
	}
	return age
}

// latency draws the delay of one write. n.mu must be held.
func (n *Network) latency(l Link) time.Duration {
	return n.Distance(l) + minLatency + rand.N(MaxLatency-minLatency+n.delays[l.From]+n.delays[l.To])
}

// Endpoint is one process's access to the network. It is a [net.Listener] that also dials.
type Endpoint struct {
	network *Network
	host    netip.Addr
	backlog chan net.Conn
	// unlistened is closed by Close, and killed by Kill.
	unlistened, killed chan struct{}
}

// Attach returns the endpoint of a new process on a host.
func (n *Network) Attach(host netip.Addr) *Endpoint {
	e := &Endpoint{network: n, host: host, backlog: make(chan net.Conn, 128), unlistened: make(chan struct{}), killed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[host] = e
	return e
}

// Kill ends the process as far as others can tell: its connections break, and it gets no new ones.
func (e *Endpoint) Kill() {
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

// Killed returns a channel that Kill closes.
func (e *Endpoint) Killed() <-chan struct{} { return e.killed }

// Accept implements [net.Listener].
func (e *Endpoint) Accept() (net.Conn, error) {
	select {
	case c := <-e.backlog:
		return c, nil
	case <-e.unlistened:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (e *Endpoint) Close() error {
	e.network.mu.Lock()
	defer e.network.mu.Unlock()
	if !isClosed(e.unlistened) {
		close(e.unlistened)
	}
	return nil
}

// Addr implements [net.Listener].
func (e *Endpoint) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(e.host, Port))
}

// DialContext connects to a listener. It waits while either direction is cut.
func (e *Endpoint) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	target, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	link := Link{e.host, target.Addr()}
	time.Sleep(2*minLatency + e.network.Distance(link) + e.network.Distance(link.Reversed()))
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
func (e *Endpoint) connect(to netip.Addr) (_ net.Conn, restored <-chan struct{}, _ error) {
	n, out := e.network, Link{e.host, to}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cuts[out] > 0 || n.cuts[out.Reversed()] > 0 {
		return nil, n.restored, nil
	}
	listener := n.listeners[to]
	if isClosed(e.killed) || n.refusals[out] > 0 || listener == nil || isClosed(listener.killed) || isClosed(listener.unlistened) || len(listener.backlog) == cap(listener.backlog) {
		return nil, nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	n.lastPort++
	dialed, accepted := newConn(e, out, n.lastPort), newConn(listener, out.Reversed(), Port)
	dialed.peer, accepted.peer = accepted, dialed
	dialed.dialed = time.Now()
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
