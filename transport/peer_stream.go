package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// nodeStream is an authenticated peer connection in either direction. The listener tracks it until
// it is closed.
type nodeStream struct {
	*tls.Conn
	owner   *Listener
	peer    Hello
	purpose Purpose
	shown   *peerCertificate
	// goAway is set only on inbound gRPC connections. generation is that of this node's
	// certificates when the connection was opened.
	goAway     *goAway
	generation uint64
	// over is set when the peer's certificate is first found to be invalid. Only recheck uses it.
	over bool
	// heard is when request data last arrived, relative to started.
	heard atomic.Int64
}

// Write implements net.Conn.
func (s *nodeStream) Write(p []byte) (int, error) {
	if s.goAway != nil {
		return s.goAway.write(s.Conn, p)
	}
	return s.Conn.Write(p)
}

// Close untracks and closes the connection. It skips the TLS close_notify, which would block on a
// peer that is not reading.
func (s *nodeStream) Close() error {
	s.owner.mu.Lock()
	delete(s.owner.admitted, s)
	s.owner.mu.Unlock()
	return s.NetConn().Close()
}

// admit starts tracking a connection, unless the listener is closed. calls is set if the peer will
// make gRPC calls on it.
func (l *Listener) admit(conn *tls.Conn, peer Hello, purpose Purpose, calls bool) (*nodeStream, error) {
	stream := &nodeStream{Conn: conn, owner: l, peer: peer, purpose: purpose, shown: newPeerCertificate(conn.ConnectionState().PeerCertificates), generation: l.generation()}
	if calls {
		stream.goAway = newGoAway()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, net.ErrClosed
	}
	l.admitted[stream] = struct{}{}
	return stream, nil
}

// closeAdmitted closes the streams for which pick returns true.
func (l *Listener) closeAdmitted(pick func(*nodeStream) bool) {
	l.mu.Lock()
	streams := slices.Collect(maps.Keys(l.admitted))
	l.mu.Unlock()
	for _, stream := range streams {
		if pick(stream) {
			stream.Close()
		}
	}
}

// otherAddressDelay is how long to wait for one address before dialing the next in parallel.
const otherAddressDelay = 250 * time.Millisecond

// dialNode races a node's addresses and returns the first connection that succeeds.
func (l *Listener) dialNode(ctx context.Context, id string, purpose Purpose) (net.Conn, error) {
	addrs := l.identity.Addresses(id)
	if len(addrs) == 0 {
		return nil, fmt.Errorf("no known address for node %q", id)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type attempt struct {
		conn net.Conn
		err  error
	}
	attempts := make(chan attempt, len(addrs))
	next, running := 0, 0
	begin := func() {
		addr := addrs[next]
		next++
		running++
		go func() {
			conn, err := l.dial(ctx, addr, id, purpose)
			if err == nil {
				l.identity.Reached(id, addr)
			}
			attempts <- attempt{conn, err}
		}()
	}
	begin()
	var errs []error
	for {
		var delay <-chan time.Time
		if next < len(addrs) {
			delay = time.After(otherAddressDelay)
		}
		select {
		case <-delay:
			begin()
		case a := <-attempts:
			running--
			if a.err == nil {
				// The remaining attempts are canceled. Close any that succeed regardless.
				go func() {
					for range running {
						if late := <-attempts; late.err == nil {
							late.conn.Close()
						}
					}
				}()
				return a.conn, nil
			}
			errs = append(errs, a.err)
			if next < len(addrs) {
				begin()
			} else if running == 0 {
				return nil, errors.Join(errs...)
			}
		}
	}
}

// dial connects to a peer and returns once both sides have authenticated each other. It is bounded
// by the handshake timeout and by ctx.
func (l *Listener) dial(ctx context.Context, addr, wanted string, purpose Purpose) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	// The listener of a simulated network also dials.
	dialer, ok := l.inner.(interface {
		DialContext(ctx context.Context, network, addr string) (net.Conn, error)
	})
	if !ok {
		dialer = new(net.Dialer)
	}
	socket, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	setTCPUserTimeout(socket, l.silence)
	config := l.nodeTLS()
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if err := l.checkNode(state.PeerCertificates); err != nil {
			return fmt.Errorf("%w by this node: %w", ErrRefused, err)
		}
		return nil
	}
	conn := tls.Client(socket, config)
	// Interrupt the reads and writes below when ctx is canceled.
	unhook := context.AfterFunc(ctx, func() { socket.SetDeadline(time.Unix(1, 0)) })
	peer, err := l.greet(conn, wanted, purpose)
	if err == nil && purpose == PurposeMeet {
		err = l.meet(conn, peer)
	}
	if !unhook() && err == nil {
		err = context.Cause(ctx)
	}
	var stream *nodeStream
	if err == nil {
		stream, err = l.admit(conn, peer, purpose, false)
	}
	if err != nil {
		socket.Close()
		if errors.Is(err, ErrRefused) {
			l.refusals.log("outgoing peer connection rejected", wanted, conn.RemoteAddr(), err)
		}
		return nil, fmt.Errorf("dial node %q at %s: %w", wanted, addr, err)
	}
	return stream, nil
}

// greet sends the preface and validates the response.
func (l *Listener) greet(conn *tls.Conn, wanted string, purpose Purpose) (Hello, error) {
	self := l.identity.Self()
	if err := conn.Handshake(); err != nil {
		return Hello{}, err
	}
	proof, err := l.proof(conn, prefaceMagic)
	if err != nil {
		return Hello{}, err
	}
	preface, err := frame{kind: byte(purpose), hello: self, proof: proof, last: wanted}.encode(prefaceMagic)
	if err != nil {
		return Hello{}, err
	}
	if _, err := conn.Write(preface); err != nil {
		return Hello{}, err
	}
	answer, err := readFrame(conn, answerMagic)
	if isNetError(err) {
		return Hello{}, err
	}
	if err == nil {
		err = checkAnswer(self, answer, wanted, purpose)
	}
	if err == nil {
		err = l.checkProofs(conn, answer, answerMagic, purpose)
	}
	if err != nil {
		return answer.hello, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return answer.hello, nil
}

// RaftStream implements [raft.StreamLayer] on top of a [Listener]. Raft uses node IDs as addresses;
// the network address is resolved on every dial.
type RaftStream struct {
	listener *Listener
	// ctx is canceled by Close, which aborts dials.
	ctx    context.Context
	cancel context.CancelFunc
}

var (
	_ raft.StreamLayer           = (*RaftStream)(nil)
	_ raft.ServerAddressProvider = (*RaftStream)(nil)
)

// RaftStream returns the listener's stream layer. It must also be used as Raft's
// [raft.ServerAddressProvider].
func (l *Listener) RaftStream() *RaftStream {
	s := &RaftStream{listener: l}
	s.ctx, s.cancel = context.WithCancel(l.ctx)
	return s
}

// ServerAddr implements raft.ServerAddressProvider.
func (s *RaftStream) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}

// Dial connects to node id. It returns [ErrRefused] if either side rejects the other. A timeout of
// 0 means the listener's handshake timeout.
func (s *RaftStream) Dial(id raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx := s.ctx
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	conn, err := s.listener.dialNode(ctx, string(id), PurposeRaft)
	if err != nil {
		return nil, err
	}
	return &outboundRaftConn{nodeStream: conn.(*nodeStream)}, nil
}

// Accept waits for the next Raft connection from an authenticated peer.
func (s *RaftStream) Accept() (net.Conn, error) {
	conn, err := s.listener.raft.Accept()
	if err != nil {
		return nil, err
	}
	return &inboundRaftConn{nodeStream: conn.(*nodeStream)}, nil
}

// Close stops accepting and dialing, and closes the open Raft connections in both directions, which
// hashicorp/raft's transport would leave open.
func (s *RaftStream) Close() error {
	s.cancel()
	s.listener.raft.Close()
	s.listener.closeAdmitted(func(stream *nodeStream) bool { return stream.purpose == PurposeRaft })
	return nil
}

// Addr returns this node's ID.
func (s *RaftStream) Addr() net.Addr { return idAddr(s.listener.identity.Self().NodeID) }

// idAddr is a node ID used as a net.Addr.
type idAddr string

func (idAddr) Network() string  { return "tcp" }
func (a idAddr) String() string { return string(a) }
