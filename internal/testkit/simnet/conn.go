package simnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// conn is one end of a connection. The network's lock guards its fields.
//
// Its buffer is unbounded, so Write never blocks. TLS holds a mutex while it writes, and a
// goroutine that waited for that mutex would stop the simulated clock.
type conn struct {
	owner *Endpoint
	// link is the direction in which this end writes.
	link Link
	port uint16
	peer *conn
	// dialed is zero at the end that was accepted.
	dialed time.Time

	incoming []segment
	deadline time.Time
	// err is set once this end is closed or broken.
	err error
	// changed wakes the reader, and alarm signals it when a segment or the deadline is due.
	changed *sync.Cond
	alarm   *time.Timer
}

// segment is the data of one write, or the end of the stream.
type segment struct {
	data []byte
	end  error
	due  time.Time
}

func newConn(owner *Endpoint, l Link, port uint16) *conn {
	c := &conn{owner: owner, link: l, port: port, changed: sync.NewCond(&owner.network.mu)}
	c.alarm = time.AfterFunc(0, func() {
		c.changed.L.Lock()
		defer c.changed.L.Unlock()
		c.wake()
	})
	return c
}

func (c *conn) wake() { c.changed.Broadcast() }

// receive queues a segment from the peer.
func (c *conn) receive(s segment) {
	if c.err != nil {
		return
	}
	s.due = time.Now().Add(c.owner.network.latency(c.link))
	c.incoming = append(c.incoming, s)
	if len(c.incoming) == 1 {
		c.setAlarm(s.due)
	}
}

// setAlarm wakes the reader at the earlier of a time and the deadline. Either may be zero.
func (c *conn) setAlarm(at time.Time) {
	if at.IsZero() || !c.deadline.IsZero() && c.deadline.Before(at) {
		at = c.deadline
	}
	if !at.IsZero() {
		c.alarm.Reset(time.Until(at))
	}
}

// fail breaks this end.
func (c *conn) fail() { c.finish(&net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}) }

// abort breaks both ends.
func (c *conn) abort() {
	c.fail()
	c.peer.fail()
}

func (c *conn) finish(err error) {
	c.err, c.incoming = err, nil
	c.alarm.Stop()
	delete(c.owner.network.conns, c)
	c.wake()
}

// Read implements [net.Conn].
func (c *conn) Read(p []byte) (int, error) {
	n := c.owner.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for c.err == nil {
		now := time.Now()
		if !c.deadline.IsZero() && !now.Before(c.deadline) {
			return 0, os.ErrDeadlineExceeded
		}
		var due time.Time
		if len(c.incoming) > 0 && n.cuts[c.link.Reversed()] == 0 {
			due = c.incoming[0].due
			if !now.Before(due) {
				return c.take(p)
			}
		}
		c.setAlarm(due)
		c.changed.Wait()
	}
	return 0, c.err
}

// take reads from the first segment, which has arrived.
func (c *conn) take(p []byte) (int, error) {
	first := &c.incoming[0]
	switch first.end {
	case nil:
	case io.EOF:
		return 0, io.EOF
	default:
		c.fail()
		return 0, c.err
	}
	n := copy(p, first.data)
	first.data = first.data[n:]
	if len(first.data) == 0 {
		c.incoming = c.incoming[1:]
	}
	return n, nil
}

// Write implements [net.Conn].
func (c *conn) Write(p []byte) (int, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	if observe := c.owner.network.OnWrite; observe != nil {
		observe(c.link, p)
	}
	if len(p) > 0 {
		c.peer.receive(segment{data: bytes.Clone(p)})
	}
	return len(p), nil
}

// Close implements [net.Conn]. What was written before is still delivered.
func (c *conn) Close() error {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	if c.err == nil {
		c.peer.receive(segment{end: io.EOF})
	}
	c.finish(net.ErrClosed)
	return nil
}

// SetReadDeadline implements [net.Conn].
func (c *conn) SetReadDeadline(t time.Time) error {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	c.deadline = t
	c.wake()
	return nil
}

// SetWriteDeadline implements [net.Conn]. It has no effect, because writes do not block.
func (c *conn) SetWriteDeadline(time.Time) error { return nil }

// SetDeadline implements [net.Conn].
func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

// LocalAddr implements [net.Conn].
func (c *conn) LocalAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.link.From, c.port))
}

// RemoteAddr implements [net.Conn].
func (c *conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }
