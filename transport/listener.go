package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

// The defaults of a Config.
const (
	// DefaultHandshakeTimeout bounds everything before a connection is handed
	// to whoever serves it.
	DefaultHandshakeTimeout = 5 * time.Second
	// DefaultMaxHandshakes bounds how many accepted connections may be in that
	// phase at once; an eighth of the files that may be open does so too.
	DefaultMaxHandshakes = 512
)

// lingerTimeout is how long a refused peer has to read the reason.
const lingerTimeout = time.Second

// Config has the settings of a Listener. Identity is required; zero values of the
// others mean the defaults.
type Config struct {
	Identity Identity
	// Certificates, when set, are the operator's, and clients need TLS too.
	// Between nodes there is always TLS: see nodeTLS.
	Certificates *certs.Source
	Logger       *slog.Logger
	// HandshakeTimeout bounds the first byte, the preface, its answer and the
	// wait to be accepted, all together. Dialing is bounded by it too.
	HandshakeTimeout time.Duration
	// MaxHandshakes bounds the accepted connections in their handshake; if there
	// is one more, the oldest is closed.
	MaxHandshakes int
	// Limits are for the connections of clients.
	Limits Limits
	// Metrics, when set, counts the connections.
	Metrics *Metrics
	// Silence is how long another node may send nothing before it counts as lost: a connection
	// on which it acknowledges nothing is closed, and a request that it has begun is given up.
	Silence time.Duration
}

// Listener lets one TCP address serve three things. The first bytes of a connection tell
// which:
//
//	the HTTP/2 preface "PRI * …"   a client, if the node has no certificates  -> Public
//	TLS, and ALPN says h2          a client, if it has some                   -> Public
//	TLS, and ALPN says holdfast    another node, by the purpose in its preface -> RaftStream, Node or Identity
//
// It also is where connections to other nodes are dialed, so that it knows
// every open connection between nodes. All methods are safe for concurrent use.
type Listener struct {
	inner        net.Listener
	identity     Identity
	certificates *certs.Source
	// ownCertificate is used between nodes if the operator has given no certificates.
	ownCertificate *tls.Certificate
	logger         *slog.Logger
	refusals       refusalLog
	timeout        time.Duration
	silence        time.Duration
	metrics        *Metrics

	handshaking newest
	clients     *clients

	public *subListener
	node   *subListener
	raft   *subListener

	// ctx ends when the listener is closed; dials end with it.
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	mu       sync.Mutex
	closed   bool
	admitted map[*nodeStream]struct{}
}

// NewListener takes over inner and starts accepting. Connections that nobody
// accepts from their part within the handshake timeout are closed.
func NewListener(inner net.Listener, config Config) *Listener {
	l := &Listener{
		inner:        inner,
		identity:     config.Identity,
		certificates: config.Certificates,
		logger:       config.Logger,
		timeout:      config.HandshakeTimeout,
		silence:      config.Silence,
		metrics:      config.Metrics,
		public:       newSubListener(inner.Addr()),
		node:         newSubListener(inner.Addr()),
		raft:         newSubListener(inner.Addr()),
		admitted:     make(map[*nodeStream]struct{}),
	}
	if l.metrics == nil {
		l.metrics = NewMetrics()
	}
	if l.logger == nil {
		l.logger = slog.New(slog.DiscardHandler)
	}
	if l.timeout <= 0 {
		l.timeout = DefaultHandshakeTimeout
	}
	if l.handshaking.limit = config.MaxHandshakes; l.handshaking.limit <= 0 {
		l.handshaking.limit = min(DefaultMaxHandshakes, maxFiles()/8)
	}
	if l.silence <= 0 {
		l.silence = DefaultSilence
	}
	l.refusals.logger = l.logger
	var err error
	if l.ownCertificate, err = ownCertificate(config.Identity.Key()); err != nil {
		panic(err) // any key can sign
	}
	limits := config.Limits.Filled()
	if wanted := cmp.Or(config.Limits.Connections, DefaultConnections); limits.Connections < wanted {
		l.logger.Warn("clients get fewer connections than configured, because this process may open few files: raise the limit (ulimit -n)",
			"connections", limits.Connections, "configured", wanted, "files", maxFiles())
	}
	l.clients = newClients(limits, l.metrics, l.logger)
	l.clients.identified, l.clients.identifyTimeout = l.certificates != nil, l.timeout
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.tasks.Add(2)
	go l.acceptLoop()
	go l.recheck()
	return l
}

// Addr is the address that the listener is bound to.
func (l *Listener) Addr() net.Addr { return l.inner.Addr() }

// Public is where gRPC connections of clients arrive. Closing it closes this
// part only.
func (l *Listener) Public() net.Listener { return l.public }

// Node is where gRPC connections of other nodes arrive, after their preface
// was admitted. Closing it closes this part only.
func (l *Listener) Node() net.Listener { return l.node }

// Close stops listening and closes every connection that is in its handshake,
// waits to be accepted, or leads from or to another node. Connections that
// Public handed out belong to their server. It returns when nothing of the
// listener runs any more; calling it again does nothing.
func (l *Listener) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		l.tasks.Wait()
		return nil
	}
	l.closed = true
	l.mu.Unlock()

	l.cancel()
	err := l.inner.Close()
	for _, part := range []*subListener{l.public, l.node, l.raft} {
		part.Close()
	}
	l.handshaking.closeAll()
	l.closeAdmitted(func(*nodeStream) bool { return true })
	l.tasks.Wait()
	return err
}

// acceptLoop only accepts and counts; everything that waits for the peer runs
// in a goroutine of the connection.
func (l *Listener) acceptLoop() {
	defer l.tasks.Done()
	const minDelay, maxDelay = 5 * time.Millisecond, time.Second
	delay := minDelay
	for {
		conn, err := l.inner.Accept()
		if err == nil {
			delay = minDelay
			l.admitHandshake(conn)
			continue
		}
		if l.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}
		// Out of file descriptors or the like: it passes, so wait and go on.
		l.logger.Error("cannot accept a connection, trying again", "error", err, "delay", delay)
		select {
		case <-time.After(delay):
		case <-l.ctx.Done():
			return
		}
		delay = min(2*delay, maxDelay)
	}
}

func (l *Listener) admitHandshake(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		conn.Close()
		return
	}
	remove, tooMany := l.handshaking.add(conn)
	if tooMany {
		// An honest peer ends its handshake in a moment, so the oldest connection is the one that
		// is missed least.
		l.metrics.connectionsCut.WithLabelValues(cutHandshake).Inc()
		l.logger.Debug("the oldest connection was closed: too many are in their handshake", "limit", l.handshaking.limit)
	}
	// Under the lock that Close takes first, so that its Wait sees the task.
	l.tasks.Add(1)
	go func() {
		defer l.tasks.Done()
		l.split(conn)
		remove()
	}()
}

// offerClient hands a connection to the public server, within the limits.
func (l *Listener) offerClient(conn net.Conn, shown *shownCertificate, deadline time.Time) {
	admitted, refused := l.clients.admit(conn)
	if refused != nil {
		l.refusals.log("refused a connection of a client", "", conn.RemoteAddr(), refused)
		conn.Close()
		return
	}
	admitted.remember(shown)
	l.public.offer(admitted, deadline)
}

// How connections begin.
const (
	http2Begin = "PR" // and not POST or PUT
	tlsByte    = 0x16 // a handshake record
)

// split reads the first bytes of a connection, and hands it to the part that serves it.
func (l *Listener) split(conn net.Conn) {
	deadline := time.Now().Add(l.timeout)
	conn.SetDeadline(deadline)
	first := make([]byte, 1, len(http2Begin))
	_, err := io.ReadFull(conn, first)
	if err == nil && first[0] == http2Begin[0] {
		first = first[:len(http2Begin)]
		_, err = io.ReadFull(conn, first[1:])
	}
	if err != nil {
		l.logger.Debug("connection closed: it sent nothing", "remote", conn.RemoteAddr(), "error", err)
		conn.Close()
		return
	}
	unread := &unreadConn{Conn: conn, unread: first}
	switch {
	case first[0] == tlsByte:
		l.splitTLS(tls.Server(unread, &tls.Config{GetConfigForClient: l.tlsFor}), deadline)
	case string(first) == http2Begin && l.certificates == nil:
		conn.SetDeadline(time.Time{})
		l.offerClient(unread, nil, deadline)
	default:
		l.logger.Debug("connection closed: neither gRPC nor a node, or gRPC without TLS, which this node asks for", "remote", conn.RemoteAddr(), "first_byte", fmt.Sprintf("%#02x", first[0]))
		l.explainPort(unread)
	}
}

// splitTLS does the handshake of TLS, and hands the connection to the part that serves the
// negotiated protocol.
func (l *Listener) splitTLS(conn *tls.Conn, deadline time.Time) {
	if err := conn.Handshake(); err != nil {
		if isNetError(err) {
			l.logger.Debug("connection closed in the TLS handshake", "remote", conn.RemoteAddr(), "error", err)
		} else {
			l.refusals.log("refused a connection in the TLS handshake", "", conn.RemoteAddr(), err)
		}
		conn.NetConn().Close()
		return
	}
	if conn.ConnectionState().NegotiatedProtocol == nodeProtocol {
		l.acceptNode(conn, deadline)
		return
	}
	conn.SetDeadline(time.Time{})
	l.offerClient(conn, newShown(conn.ConnectionState().PeerCertificates), deadline)
}

// acceptNode is the acceptor's half of the handshake between nodes.
func (l *Listener) acceptNode(conn *tls.Conn, deadline time.Time) {
	self := l.identity.Self()
	preface, err := readFrame(conn, prefaceMagic)
	if errors.Is(err, errMagic) || isNetError(err) {
		l.logger.Debug("connection closed: no preface of a node", "remote", conn.RemoteAddr(), "error", err)
		conn.Close()
		return
	}
	if stranger := l.checkNode(conn.ConnectionState().PeerCertificates); stranger != nil {
		err, self = stranger, Hello{NodeID: self.NodeID} // the rest is not for strangers
	}
	if err == nil {
		err = checkPreface(self, preface)
	}
	if err == nil {
		err = l.checkProofs(conn, preface, prefaceMagic, Purpose(preface.kind))
	}
	if err != nil {
		l.refusals.log("refused a connection of a node", preface.hello.NodeID, conn.RemoteAddr(), err)
		l.refuse(conn, refusal(self, err))
		return
	}
	proof, err := l.proof(conn, answerMagic)
	var answer []byte
	if err == nil {
		answer, err = frame{kind: statusOK, hello: self, proof: proof}.encode(answerMagic)
	}
	if err == nil {
		_, err = conn.Write(answer)
	}
	if err != nil {
		l.logger.Debug("connection closed: the node did not take the answer", "remote", conn.RemoteAddr(), "error", err)
		conn.Close()
		return
	}
	if Purpose(preface.kind) == PurposeMeet {
		l.acceptMeeting(conn, preface.hello)
		return
	}
	purpose := Purpose(preface.kind)
	stream, err := l.admit(conn, preface.hello, purpose, purpose == PurposeNode)
	if err != nil {
		conn.Close()
		return
	}
	conn.SetDeadline(time.Time{})
	limitUnacked(tcpOf(conn), l.silence)
	part := l.raft
	if stream.purpose == PurposeNode {
		part = l.node
	}
	part.offer(stream, deadline)
}

// refuse tells a node why it is refused.
func (l *Listener) refuse(conn *tls.Conn, f frame) {
	answer, err := f.encode(answerMagic)
	if err != nil {
		l.logger.Error("cannot form the answer to a node", "error", err)
	}
	sendLast(conn, conn, answer)
}

// sendLast sends an answer and then reads for a moment, because closing a socket that
// has unread bytes resets it, and the peer would lose the answer.
func sendLast(conn net.Conn, writing interface{ CloseWrite() error }, answer []byte) {
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(lingerTimeout))
	if _, err := conn.Write(answer); err != nil {
		return
	}
	if writing.CloseWrite() == nil {
		io.CopyN(io.Discard, conn, 1<<16)
	}
}

// isNetError tells that reading stopped because of the connection and not
// because of what it carried.
func isNetError(err error) bool {
	var netErr net.Error
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) || errors.As(err, &netErr)
}

// subListener is one part of a Listener: a net.Listener fed by a channel.
type subListener struct {
	addr  net.Addr
	conns chan net.Conn
	done  chan struct{}
	once  sync.Once
}

func newSubListener(addr net.Addr) *subListener {
	return &subListener{addr: addr, conns: make(chan net.Conn), done: make(chan struct{})}
}

// Accept waits for the next connection of this part; after Close it returns
// net.ErrClosed.
func (s *subListener) Accept() (net.Conn, error) {
	select {
	case conn := <-s.conns:
		return conn, nil
	case <-s.done:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept. Connections that wait to be accepted are closed.
func (s *subListener) Close() error {
	s.once.Do(func() { close(s.done) })
	return nil
}

// Addr is the address that all parts share.
func (s *subListener) Addr() net.Addr { return s.addr }

// offer hands a connection to Accept; one that is not taken is closed.
func (s *subListener) offer(conn net.Conn, deadline time.Time) {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case s.conns <- conn:
		return
	case <-s.done:
	case <-timer.C:
	}
	conn.Close()
}

// unreadConn is a connection of which split has read the first bytes. Read returns them again.
type unreadConn struct {
	net.Conn
	unread []byte
}

// NetConn returns the connection below, as the method of tls.Conn does.
func (c *unreadConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *unreadConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 || len(p) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// refusalLog logs a new refusal at Warn, or at Info if it is no fault. Repeats are logged at
// Debug: nodes redial many times a second, and the reason stays the same.
type refusalLog struct {
	logger *slog.Logger
	mu     sync.Mutex
	seen   map[string]time.Time
}

// The quiet time of one refusal, and how many are remembered.
const (
	refusalQuiet   = 30 * time.Second
	maxRefusalSeen = 64
)

func (r *refusalLog) log(text, who string, remote net.Addr, reason error) {
	key := text + who + reason.Error()
	now := time.Now()
	r.mu.Lock()
	last, seen := r.seen[key]
	level := slog.LevelDebug
	if !seen || now.Sub(last) >= refusalQuiet {
		level = slog.LevelWarn
		if errors.Is(reason, errNoCluster) {
			level = slog.LevelInfo
		}
		if r.seen == nil || len(r.seen) >= maxRefusalSeen {
			r.seen = make(map[string]time.Time)
		}
		r.seen[key] = now
	}
	r.mu.Unlock()
	r.logger.Log(context.Background(), level, text, "caller", who, "remote", remote, "reason", reason)
}
