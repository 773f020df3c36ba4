package transport

import (
	"context"
	"encoding/binary"
	"log/slog"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/peer"

	"github.com/holdfast-registry/holdfast/registry"
)

// clients tracks client connections. It limits their number, their in-flight calls, and the bytes
// of partially received requests.
//
// gRPC accepts a request on every stream, allocates the size that its length prefix declares, and
// runs no interceptor until the last byte has arrived. Enforcing the limits therefore requires
// parsing HTTP/2 frames here.
type clients struct {
	number        *quota
	maxUnfinished int64
	metrics       *Metrics
	logger        *slog.Logger
	// identified is set if callers must authenticate. A connection on which no caller has done so
	// within identifyTimeout of its first call is closed, so that an anonymous client cannot hold
	// it forever.
	identified      bool
	identifyTimeout time.Duration

	calls      *quota
	lockWaits  lockWaits
	unfinished atomic.Int64
	mu         sync.Mutex
	conns      map[*clientConn]struct{}
	// certificates holds the latest certificate of each client, by name.
	certificates map[string]clientCertificate
	// paidOff is the time, relative to started, at which a caller's canceled calls stop counting
	// against it. See canceledCalls.
	paidOff map[string]time.Duration
}

func newClients(limits Limits, metrics *Metrics, logger *slog.Logger) *clients {
	return &clients{
		number: newQuota("connections", limits.Connections), calls: newQuota("calls", limits.Calls), maxUnfinished: 4 * int64(limits.RequestBytes),
		lockWaits: newLockWaits(limits), metrics: metrics, logger: logger, conns: make(map[*clientConn]struct{}), certificates: make(map[string]clientCertificate), paidOff: make(map[string]time.Duration),
	}
}

// admit takes ownership of a client connection. At the connection limit it evicts an idle
// connection, whose client redials on demand.
func (c *clients) admit(conn net.Conn) (*clientConn, *registry.Error) {
	caller := hostOf(conn.RemoteAddr())
	refused := c.number.take(caller)
	if refused != nil {
		c.metrics.connectionsCut.WithLabelValues(cutConnections).Inc()
		from := caller
		if c.number.full() {
			from = ""
		}
		if !c.closeIdle(from) {
			return nil, refused
		}
		if refused = c.number.take(caller); refused != nil {
			return nil, refused
		}
	}
	c.metrics.connections.Inc()
	admitted := &clientConn{Conn: conn, owner: c, caller: caller, goAway: newGoAway(), open: make(map[uint32]*upload), atClose: make(map[*func()]struct{}), done: make(chan struct{})}
	admitted.idleSince.Store(int64(time.Since(started)))
	admitted.in = frames{skip: len(http2.ClientPreface), header: admitted.inHeader, payload: admitted.inPayload}
	admitted.out = frames{header: admitted.outHeader}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns[admitted] = struct{}{}
	return admitted, nil
}

// minIdle is how long a connection must have had no calls to count as idle.
const minIdle = time.Second

// closeIdle closes the caller's longest-idle connection, or that of any caller if caller is "".
func (c *clients) closeIdle(caller string) bool {
	var idle *clientConn
	since := int64(time.Since(started) - minIdle)
	c.mu.Lock()
	for conn := range c.conns {
		if at := conn.evictionRank(); at < since && (caller == "" || conn.caller == caller) {
			idle, since = conn, at
		}
	}
	c.mu.Unlock()
	return idle != nil && idle.cut()
}

// Rate limit for canceled calls (HTTP/2 rapid reset). A call that is canceled immediately costs the
// client almost nothing and the node as much as any other. Each caller gets a burst of 1,000 and
// then 1,000 a second; beyond that, reads from its connection are paused.
const (
	cancelCost     = time.Millisecond
	cancelBurst    = time.Second
	maxPauseOfRead = 10 * time.Second
)

// canceledCalls records canceled calls and returns how long to pause reading.
func (c *clients) canceledCalls(caller string, calls int) time.Duration {
	now := time.Since(started)
	c.mu.Lock()
	defer c.mu.Unlock()
	for other, at := range c.paidOff {
		if at < now {
			delete(c.paidOff, other)
		}
	}
	at := max(c.paidOff[caller], now) + time.Duration(calls)*cancelCost
	c.paidOff[caller] = at
	return min(at-now-cancelBurst, maxPauseOfRead)
}

// tooManyCalls rejects a call if the in-flight calls, including this one, exceed the limit.
func tooManyCalls(ctx context.Context) *registry.Error {
	if conn := connOfCall(ctx); conn != nil {
		return conn.owner.calls.judge(conn.caller)
	}
	return nil
}

// closeLargest closes the connection with the most partially received bytes if the total exceeds
// the limit.
func (c *clients) closeLargest() {
	c.mu.Lock()
	var largest *clientConn
	for conn := range c.conns {
		if largest == nil || conn.unfinished.Load() > largest.unfinished.Load() {
			largest = conn
		}
	}
	c.mu.Unlock()
	if largest == nil || c.unfinished.Load() <= c.maxUnfinished {
		return
	}
	if bytes := largest.unfinished.Load(); largest.cut() {
		c.metrics.connectionsCut.WithLabelValues(cutUnfinished).Inc()
		c.logger.Warn("partially received requests exceed the memory limit; closed the largest connection", "remote", largest.RemoteAddr(), "bytes", bytes, "limit", c.maxUnfinished)
	}
}

// clientConn is a client connection.
type clientConn struct {
	net.Conn
	owner  *clients
	caller string
	// unfinished counts the bytes of partially received requests.
	unfinished atomic.Int64
	// idleSince is when the last call finished, relative to started.
	idleSince atomic.Int64
	// known is set once a caller has authenticated on this connection.
	known atomic.Bool
	// tokenReads counts the in-flight calls with a stream token, which is known to be valid only once
	// its long poll returns.
	tokenReads atomic.Int64
	locks      connLocks
	// http1 is set for HTTP/1 connections, as opposed to gRPC.
	http1 bool
	// shown is the client's certificate, nil without one.
	shown  atomic.Pointer[peerCertificate]
	goAway *goAway
	// over is set when the certificate is first found to be invalid. Only recycleOutdated uses it.
	over bool

	// mu guards the fields below, because gRPC reads and writes concurrently.
	mu      sync.Mutex
	closed  bool
	in, out frames
	// open holds the in-flight calls by stream ID.
	open map[uint32]*upload
	// at is the call that the current frame's payload belongs to, or nil if it is not counted.
	at *upload
	// canceledCalls counts the calls that the client canceled since the last Read.
	canceledCalls int
	// intrusive is set once a handler is receiving a large message although no caller has authenticated.
	intrusive bool
	// headerBytes counts what has arrived of an HTTP request whose header is incomplete.
	headerBytes int64
	// When the connection closes, the functions in atClose run and done is closed.
	atClose map[*func()]struct{}
	done    chan struct{}
}

// clientAddr is the remote address of a clientConn. gRPC passes it to every call as the peer
// address, which lets connOfCall find the connection.
type clientAddr struct {
	net.Addr
	conn *clientConn
}

// MarshalText formats the address for JSON logs.
func (a clientAddr) MarshalText() ([]byte, error) { return []byte(a.String()), nil }

// RemoteAddr implements net.Conn.
func (c *clientConn) RemoteAddr() net.Addr { return clientAddr{c.Conn.RemoteAddr(), c} }

// connOfCall returns the connection of a call, or nil if it arrived through another listener.
func connOfCall(ctx context.Context) *clientConn {
	if p, ok := peer.FromContext(ctx); ok {
		if addr, ok := p.Addr.(clientAddr); ok {
			return addr.conn
		}
	}
	return nil
}

// untilClosed arranges for done to run when the connection closes, and returns a function that runs
// it earlier. done must come from [sync.OnceFunc].
func (c *clientConn) untilClosed(done func()) func() {
	if c == nil {
		return done
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		done()
		return done
	}
	c.atClose[&done] = struct{}{}
	return func() {
		c.mu.Lock()
		delete(c.atClose, &done)
		c.mu.Unlock()
		done()
	}
}

// authenticated records that a caller has authenticated on the connection. c may be nil.
func (c *clientConn) authenticated() {
	if c != nil {
		c.known.Store(true)
	}
}

// beginTokenRead keeps the connection open until end is called. c may be nil.
func (c *clientConn) beginTokenRead() (end func(valid bool)) {
	if c == nil {
		return func(bool) {}
	}
	c.tokenReads.Add(1)
	return func(valid bool) {
		if valid {
			c.authenticated()
		}
		c.tokenReads.Add(-1)
	}
}

// isAnonymous reports whether callers must authenticate, and none has on this connection.
func (c *clientConn) isAnonymous() bool { return c.owner.identified && !c.known.Load() }

func (c *clientConn) cutIfAnonymous() {
	if c.tokenReads.Load() == 0 && c.isAnonymous() {
		c.cut()
	}
}

// busy is the value of idleSince while calls are in flight.
const busy = math.MaxInt64

// upload tracks an incoming gRPC message. Its prefix has five bytes, of which the last four are the
// length of the body.
type upload struct {
	prefix [5]byte
	have   int64
	need   int64
	// header is what the parsed header of an HTTP request takes.
	header int64
	// discarded is set if the rest of an HTTP request is read only to be dropped.
	discarded bool
}

// Read implements net.Conn.
func (c *clientConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	if !c.closed {
		if c.http1 {
			c.inRequest(p[:n])
		} else {
			c.in.follow(p[:n])
		}
	}
	canceledCalls, intrusive := c.locks.charged(c.canceledCalls), c.intrusive
	c.canceledCalls = 0
	c.mu.Unlock()
	if intrusive {
		c.cut()
	}
	if canceledCalls > 0 {
		c.pause(c.owner.canceledCalls(c.caller, canceledCalls))
	}
	if c.owner.unfinished.Load() > c.owner.maxUnfinished {
		c.owner.closeLargest()
	}
	return n, err
}

// pause sleeps for d or until the connection closes.
func (c *clientConn) pause(d time.Duration) {
	if d <= 0 {
		return
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.done:
	}
}

// Write implements net.Conn.
func (c *clientConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	if !c.closed && !c.http1 {
		c.out.follow(p)
	}
	c.mu.Unlock()
	if c.shown.Load() != nil && !c.http1 {
		return c.goAway.write(c.Conn, p)
	}
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *clientConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// cut closes the connection without a TLS close_notify, which would block on a peer that is not
// reading. It returns false if the connection was already closed.
func (c *clientConn) cut() bool {
	first := c.release()
	tcpOf(c.Conn).Close()
	return first
}

// release returns the connection's quotas. Only the first call has an effect.
func (c *clientConn) release() (first bool) {
	c.mu.Lock()
	first = !c.closed
	c.closed = true
	if first {
		c.count(-c.unfinished.Load())
	}
	atClose, calls := c.atClose, len(c.open)
	c.atClose, c.open = nil, nil
	c.mu.Unlock()
	for done := range atClose {
		(*done)()
	}
	if first {
		c.owner.mu.Lock()
		delete(c.owner.conns, c)
		c.owner.mu.Unlock()
		close(c.done)
		c.owner.calls.give(c.caller, calls)
		c.owner.number.give(c.caller, 1)
		c.owner.metrics.connections.Dec()
	}
	return first
}

func (c *clientConn) count(bytes int64) {
	c.unfinished.Add(bytes)
	c.owner.unfinished.Add(bytes)
}

// begin records the start of a call.
func (c *clientConn) begin(stream uint32) {
	if c.open[stream] == nil {
		c.open[stream] = &upload{}
		c.owner.calls.count(c.caller)
		c.idleSince.Store(busy)
		if c.isAnonymous() && !c.http1 {
			time.AfterFunc(c.owner.identifyTimeout, c.cutIfAnonymous)
		}
	}
}

// sent records that the client has sent the whole request.
func (c *clientConn) sent(stream uint32) {
	if u := c.open[stream]; u != nil {
		c.count(-u.have - u.header)
		*u = upload{}
		if c.at == u {
			c.at = nil
		}
	}
}

// end records the end of a call.
func (c *clientConn) end(stream uint32) {
	if c.open[stream] == nil {
		return
	}
	c.sent(stream)
	delete(c.open, stream)
	c.owner.calls.give(c.caller, 1)
	if len(c.open) == 0 {
		c.idleSince.Store(int64(time.Since(started)))
	}
}

func (c *clientConn) inHeader(h http2.FrameHeader) {
	c.at = nil
	switch h.Type {
	case http2.FrameHeaders:
		c.begin(h.StreamID)
	case http2.FrameData:
		c.at = c.open[h.StreamID]
	case http2.FrameRSTStream:
		c.canceledCalls++
		c.end(h.StreamID)
		return
	default:
		return
	}
	if h.Flags.Has(http2.FlagDataEndStream) { // the same bit in both
		c.sent(h.StreamID)
	}
}

// inPayload counts padding as part of the message. No gRPC client pads, and padding can only cause
// overcounting.
func (c *clientConn) inPayload(p []byte) {
	u := c.at
	for u != nil && len(p) > 0 {
		var n int
		if prefix := int64(len(u.prefix)); u.have < prefix {
			n = copy(u.prefix[u.have:], p)
			if u.have+int64(n) == prefix {
				u.need = prefix + int64(binary.BigEndian.Uint32(u.prefix[1:]))
			}
		} else {
			n = int(min(int64(len(p)), u.need-u.have))
		}
		p = p[n:]
		u.have += int64(n)
		c.count(int64(n))
		// gRPC has no limit for a single method, so it would receive 16 MiB of a ReadStream.
		if u.have > 2*requestWindow && c.isAnonymous() {
			c.intrusive = true
		}
		if u.have == u.need {
			c.count(-u.have)
			*u = upload{}
		}
	}
}

// outHeader ends a call when its response ends, because gRPC then discards the rest of the request.
func (c *clientConn) outHeader(h http2.FrameHeader) {
	if h.Type == http2.FrameRSTStream || h.Type == http2.FrameHeaders && h.Flags.Has(http2.FlagHeadersEndStream) {
		c.end(h.StreamID)
	}
}
