package transport

import (
	"crypto/x509"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

// TLS verifies a certificate only during the handshake, but connections are long-lived. To support
// certificate rotation, a node asks its peer to reconnect well before the certificate expires. The
// peer finishes in-flight calls on the old connection and opens a new one with its current
// certificate.

// A connection lives for 1/connLifetimeDivisor of its certificate's remaining validity: about a week of a
// year, or a minute of an hour.
const connLifetimeDivisor = 50

// peerCertificate is the certificate chain that the peer presented.
type peerCertificate struct {
	chain []*x509.Certificate
	began time.Time

	mu sync.Mutex
	// ends caches the expiry as verified at this generation of the certificate source. It is zero
	// if the chain is not trusted.
	generation uint64
	ends       time.Time
}

// newPeerCertificate returns nil if the peer presented no certificate.
func newPeerCertificate(chain []*x509.Certificate) *peerCertificate {
	if len(chain) == 0 {
		return nil
	}
	return &peerCertificate{chain: chain, began: time.Now()}
}

// verified returns when the chain expires, according to the currently trusted CAs.
func (c *peerCertificate) verified(source *certs.Source) time.Time {
	generation := source.Generation()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.generation != generation {
		c.ends, _ = source.Verify(c.chain)
		c.generation = generation
	}
	return c.ends
}

// counts reports whether the certificate would be accepted now.
func (c *peerCertificate) counts(source *certs.Source) bool {
	return c == nil || source == nil || time.Now().Before(c.verified(source))
}

// shouldReconnect reports whether the peer should reconnect.
func (c *peerCertificate) shouldReconnect(source *certs.Source) bool {
	if c == nil || source == nil {
		return false
	}
	return time.Since(c.began) > c.verified(source).Sub(c.began)/connLifetimeDivisor
}

// goAway injects an HTTP/2 GOAWAY frame, after which the peer starts no more calls on the
// connection. gRPC's server can only send GOAWAY on all its connections at once.
type goAway struct {
	wanted atomic.Bool
	// writing guards writes to the connection and the fields below.
	writing sync.Mutex
	out     frames
	// begun is set once a frame has been written. GOAWAY must not be the first frame.
	begun bool
	// inBlock is set inside a header block, which no other frame may interrupt.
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

// write writes gRPC's bytes, followed by the GOAWAY frame if one is pending.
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

// send sends the frame as soon as no other write is in progress.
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

// goAwayFrame names the largest possible stream ID, so it rejects no call that is in flight.
var goAwayFrame = []byte{0, 0, 8, byte(http2.FrameGoAway), 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, byte(http2.ErrCodeNo)}

// sendNow sends the frame unless it would interrupt another, in which case a later write sends it.
func (g *goAway) sendNow(conn net.Conn) error {
	if g.sent || !g.begun || g.inBlock || !g.out.complete() {
		return nil
	}
	g.sent = true
	_, err := conn.Write(goAwayFrame)
	return err
}

// clientCertificate is a client's latest certificate and the time it was presented.
type clientCertificate struct {
	*x509.Certificate
	at time.Time
}

const (
	// rememberClient is how long a certificate is remembered. Some clients connect only once a day.
	rememberClient = 50 * time.Hour
	// maxClientCertificates bounds how many are remembered.
	maxClientCertificates = 1000
)

// remember records the certificate that the client presented.
func (c *clientConn) remember(shown *peerCertificate) {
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

// ClientCertificates returns the latest certificate of each client that connected in the last 50
// hours. Certificates with a shorter lifetime are omitted, because such clients get a new one for
// every task.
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

// shouldReconnect reports whether the client should reconnect.
func (c *clientConn) shouldReconnect(source *certs.Source) bool {
	return c != nil && c.shown.Load().shouldReconnect(source)
}

// leave makes the client use a new connection for its next calls.
func (c *clientConn) leave() {
	if !c.http1 {
		c.goAway.send(c.Conn)
		return
	}
	// A busy connection is closed after its response; see closeAfterResponse.
	if c.idleSince.Load() < int64(time.Since(started)-minIdle) {
		c.cut()
	}
}

// recycleOutdated recycles connections that are due, and closes those whose certificate is invalid.
func (c *clients) recycleOutdated(source *certs.Source) {
	c.mu.Lock()
	conns := slices.Collect(maps.Keys(c.conns))
	c.mu.Unlock()
	for _, conn := range conns {
		if !conn.shouldReconnect(source) {
			continue
		}
		conn.leave()
		if conn.shown.Load().counts(source) {
			continue
		}
		// In-flight calls get one more check interval to finish.
		if conn.over {
			conn.cut()
		}
		conn.over = true
	}
}

// closeAfterResponse closes an HTTP/1 connection after the response if the client should reconnect.
func closeAfterResponse(source *certs.Source, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if addr, ok := r.Context().Value(httpPeerKey{}).(clientAddr); ok && addr.conn.shouldReconnect(source) {
			w.Header().Set("Connection", "close")
		}
		handler.ServeHTTP(w, r)
	})
}
