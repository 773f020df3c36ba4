package transport

import (
	"crypto/x509"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

// TLS checks certificates once, when a connection begins, and connections last. So a node
// asks the other side to leave a connection long before its certificate ends. The other side
// then makes its next calls on a new connection, with the certificate that it has by then, and
// finishes its calls on the old one.

// A connection lasts for 1/leaveShare of the time for which its certificate was still valid:
// a week of a year, a minute of an hour.
const leaveShare = 50

// shownCertificate is the certificate that the other side of a connection has shown.
type shownCertificate struct {
	chain []*x509.Certificate
	began time.Time

	mu sync.Mutex
	// generation is that of the source when the certificate was last verified, ends is
	// the result: zero if it does not count.
	generation uint64
	ends       time.Time
}

// newShown returns nil if the other side has shown no certificate.
func newShown(chain []*x509.Certificate) *shownCertificate {
	if len(chain) == 0 {
		return nil
	}
	return &shownCertificate{chain: chain, began: time.Now()}
}

// verified returns until when the certificate is valid, by the CAs that count now.
func (c *shownCertificate) verified(source *certs.Source) time.Time {
	generation := source.Generation()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.generation != generation {
		c.ends, _ = source.Verify(c.chain)
		c.generation = generation
	}
	return c.ends
}

// counts tells whether the certificate would be accepted now.
func (c *shownCertificate) counts(source *certs.Source) bool {
	return c == nil || source == nil || time.Now().Before(c.verified(source))
}

// shouldLeave tells that the other side should leave the connection.
func (c *shownCertificate) shouldLeave(source *certs.Source) bool {
	if c == nil || source == nil {
		return false
	}
	return time.Since(c.began) > c.verified(source).Sub(c.began)/leaveShare
}

// goAway sends a GOAWAY frame on a connection of HTTP/2: the other side then makes no more
// calls on it. gRPC's server can only send it on all its connections at once.
type goAway struct {
	wanted atomic.Bool
	// writing guards the connection and the next fields.
	writing sync.Mutex
	out     frames
	// begun tells that a first frame was written: GOAWAY must not be the first one.
	begun bool
	// inBlock tells that the last frame has a part of a list of headers, which no other frame
	// may interrupt.
	inBlock bool
	sent    bool
}

func newGoAway() *goAway {
	g := &goAway{}
	g.out.header = func(h http2.FrameHeader) {
		g.begun = true
		if h.Type == http2.FrameHeaders || h.Type == http2.FrameContinuation {
			g.inBlock = !h.Flags.Has(http2.FlagHeadersEndHeaders) // the same bit in both
		}
	}
	return g
}

// write writes bytes of gRPC, and the GOAWAY frame behind them if it is wanted.
func (g *goAway) write(conn net.Conn, p []byte) (int, error) {
	g.writing.Lock()
	defer g.writing.Unlock()
	g.out.follow(p)
	n, err := conn.Write(p)
	if err == nil && g.wanted.Load() {
		err = g.sendNow(conn)
	}
	return n, err
}

// send sends the frame as soon as no other write is under way.
func (g *goAway) send(conn net.Conn) {
	if g.wanted.Swap(true) {
		return
	}
	go func() {
		g.writing.Lock()
		defer g.writing.Unlock()
		_ = g.sendNow(conn) // a broken connection needs no GOAWAY
	}()
}

// goAwayFrame refuses no call that is under way: the last stream that counts is the
// greatest there can be.
var goAwayFrame = []byte{0, 0, 8, byte(http2.FrameGoAway), 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, byte(http2.ErrCodeNo)}

// sendNow sends the frame, unless it would interrupt others. Then the next write sends it.
func (g *goAway) sendNow(conn net.Conn) error {
	if g.sent || !g.begun || g.inBlock || !g.out.complete() {
		return nil
	}
	g.sent = true
	_, err := conn.Write(goAwayFrame)
	return err
}

// clientCertificate is the last certificate of a client, and when it was shown.
type clientCertificate struct {
	*x509.Certificate
	at time.Time
}

const (
	// rememberClient is how long a certificate is remembered: some clients come once a day.
	rememberClient = 50 * time.Hour
	// maxClientCertificates bounds how many are remembered.
	maxClientCertificates = 1000
)

// remember notes the certificate that the client of a connection has shown.
func (c *clientConn) remember(shown *shownCertificate) {
	if shown == nil {
		return
	}
	c.shown.Store(shown)
	o, leaf := c.owner, shown.chain[0]
	o.mu.Lock()
	defer o.mu.Unlock()
	before, known := o.certificates[leaf.Subject.CommonName]
	if !known && len(o.certificates) >= maxClientCertificates || known && before.NotAfter.After(leaf.NotAfter) {
		return
	}
	o.certificates[leaf.Subject.CommonName] = clientCertificate{leaf, shown.began}
}

// ClientCertificates returns the last certificate of each client that came within
// rememberClient. Certificates that are valid for less than that are left out: such a client
// gets a new one for each task.
func (l *Listener) ClientCertificates() (lately []*x509.Certificate) {
	l.clients.mu.Lock()
	defer l.clients.mu.Unlock()
	for name, c := range l.clients.certificates {
		if time.Since(c.at) > rememberClient {
			delete(l.clients.certificates, name)
			continue
		}
		if c.NotAfter.Sub(c.NotBefore) > rememberClient {
			lately = append(lately, c.Certificate)
		}
	}
	return lately
}

// shouldLeave tells that the client should leave the connection.
func (c *clientConn) shouldLeave(source *certs.Source) bool {
	return c != nil && c.shown.Load().shouldLeave(source)
}

// leave has the client make its next calls on a new connection.
func (c *clientConn) leave() {
	if !c.http1 {
		c.goAway.send(c.Conn)
		return
	}
	// One with a request is closed behind the answer: see closeBehindAnswer.
	if c.idleSince.Load() < int64(time.Since(started)-minIdle) {
		c.cut()
	}
}

// leaveOutdated ends the connections whose certificate ends, or does not count any more.
func (c *clients) leaveOutdated(source *certs.Source) {
	c.mu.Lock()
	conns := make([]*clientConn, 0, len(c.conns))
	for conn := range c.conns {
		conns = append(conns, conn)
	}
	c.mu.Unlock()
	for _, conn := range conns {
		if !conn.shouldLeave(source) {
			continue
		}
		conn.leave()
		if conn.shown.Load().counts(source) {
			continue
		}
		// Calls under way have had one more round to end.
		if conn.over {
			conn.cut()
		}
		conn.over = true
	}
}

// closeBehindAnswer has a server of HTTP/1 close connections that the client should leave.
func closeBehindAnswer(source *certs.Source, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if addr, ok := r.Context().Value(httpPeerKey{}).(clientAddr); ok && addr.conn.shouldLeave(source) {
			w.Header().Set("Connection", "close")
		}
		handler.ServeHTTP(w, r)
	})
}
