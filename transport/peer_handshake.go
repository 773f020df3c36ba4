package transport

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// maxGreetingBytes limits the size of a greeting.
const maxGreetingBytes = 64 << 10

// Meet performs the peer handshake with node id at addr: the two nodes exchange the greetings that
// [Identity] produces and consumes. They need not belong to the same cluster, so this works during
// bootstrap. Each greeting has a 4-byte big-endian length prefix, and the dialer sends first.
func (l *Listener) Meet(ctx context.Context, id, addr string) error {
	conn, err := l.dial(ctx, addr, id, PurposeMeet)
	if err != nil {
		return err
	}
	return conn.Close()
}

// meet is the dialer's side of the handshake, after the preface.
func (l *Listener) meet(conn net.Conn, peer Hello) error {
	if err := writeGreeting(conn, l.identity.Greeting(peer)); err != nil {
		return err
	}
	greeting, err := readGreeting(conn)
	if err == nil {
		l.identity.Greeted(peer, true, greeting)
	}
	return err
}

// acceptPeerHandshake is the acceptor's side. Its greeting may depend on the one it received.
func (l *Listener) acceptPeerHandshake(conn *tls.Conn, peer Hello) {
	defer conn.Close()
	greeting, err := readGreeting(conn)
	if err == nil {
		l.identity.Greeted(peer, l.certificates != nil, greeting)
		l.redial(peer.NodeID)
		err = writeGreeting(conn, l.identity.Greeting(peer))
	}
	if err != nil {
		l.logger.Debug("peer handshake interrupted", "node", peer.NodeID, "remote", conn.RemoteAddr(), "error", err)
	}
}

// redial lets calls reach a node that has restarted, and may become the leader at any moment.
func (l *Listener) redial(id string) {
	l.mu.Lock()
	pools := l.pools
	l.mu.Unlock()
	for _, pool := range pools {
		pool.redial(id)
	}
}

func writeGreeting(w io.Writer, greeting []byte) error {
	if len(greeting) > maxGreetingBytes {
		return fmt.Errorf("peer greeting has %d bytes, the limit is %d", len(greeting), maxGreetingBytes)
	}
	_, err := w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(greeting))), greeting...))
	return err
}

func readGreeting(r io.Reader) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n > maxGreetingBytes {
		return nil, fmt.Errorf("peer greeting has %d bytes, the limit is %d", n, maxGreetingBytes)
	}
	greeting := make([]byte, n)
	_, err := io.ReadFull(r, greeting)
	return greeting, err
}
