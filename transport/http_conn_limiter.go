package transport

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/holdfast-registry/holdfast/transport/wire"
)

// HTTP wraps inner for an HTTP/1 server, so that its connections and requests count toward the same
// client limits as gRPC. It sets the server's ConnState and ConnContext and wraps its Handler.
func (l *Listener) HTTP(server *http.Server, inner net.Listener) net.Listener {
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		secure, ok := conn.(*tls.Conn)
		if ok {
			conn = secure.NetConn()
		}
		client := conn.(*clientConn)
		if ok && state == http.StateActive && client.shown.Load() == nil {
			client.remember(newPeerCertificate(secure.ConnectionState().PeerCertificates))
		}
		client.inHTTP(state)
	}
	server.Handler = countHeader(closeAfterResponse(l.certificates, server.Handler))
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, httpPeerKey{}, conn.RemoteAddr())
	}
	return &httpListener{inner, l}
}

type httpListener struct {
	net.Listener
	owner *Listener
}

// Accept implements net.Listener.
func (l *httpListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		admitted, refused := l.owner.clients.admit(conn)
		if refused == nil {
			admitted.http1 = true
			return admitted, nil
		}
		l.owner.refusals.log("rejected client connection", "", conn.RemoteAddr(), refused)
		conn.Close()
	}
}

// httpStream is the stream ID used for the single request in flight on an HTTP/1 connection.
const httpStream = 1

// inHTTP tracks the start and end of requests.
func (c *clientConn) inHTTP(state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
	case state == http.StateActive: // the header is complete
		c.count(-headerCost(c.headerBytes))
		c.headerBytes = 0
		c.begin(httpStream)
	case state == http.StateIdle:
		c.end(httpStream)
	}
}

// net/http parses a header into a map as it arrives, where a field of six bytes takes a hundred.
const (
	headerFieldBytes = 100
	// freeHeaderBytes covers an ordinary header, or a TLS handshake.
	freeHeaderBytes = 4 << 10
)

// headerCost returns the most memory that an incomplete header of this size takes.
func headerCost(bytes int64) int64 { return max(0, bytes-freeHeaderBytes) * headerFieldBytes / 6 }

// countHeader counts what a complete header takes until the response is sent.
func countHeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		bytes := len(r.RequestURI)
		for name, values := range r.Header {
			for _, value := range values {
				bytes += headerFieldBytes + len(name) + len(value)
			}
		}
		if addr, ok := r.Context().Value(httpPeerKey{}).(clientAddr); ok && bytes > freeHeaderBytes {
			addr.conn.hold(int64(bytes))
		}
		next.ServeHTTP(w, r)
	})
}

// hold adds to the bytes of the HTTP request in flight.
func (c *clientConn) hold(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u := c.open[httpStream]; u != nil {
		u.header += bytes
		c.count(bytes)
	}
}

// inRequest counts the bytes of a request until its response is sent.
func (c *clientConn) inRequest(p []byte) {
	switch u := c.open[httpStream]; {
	case u == nil:
		before := headerCost(c.headerBytes)
		c.headerBytes += int64(len(p))
		c.count(headerCost(c.headerBytes) - before)
	case !u.discarded:
		u.have += int64(len(p))
		c.count(int64(len(p)))
	}
}

// discardBody stops counting the body of a rejected HTTP request. c may be nil.
func (c *clientConn) discardBody() {
	if c == nil || !c.http1 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if u := c.open[httpStream]; u != nil {
		u.discarded = true
	}
}

// passedOn stops counting the bytes that an HTTP request has sent so far, because the node does not
// hold them any more. c may be nil.
func (c *clientConn) passedOn() {
	if c == nil || !c.http1 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if u := c.open[httpStream]; u != nil {
		c.count(-u.have)
		u.have = 0
	}
}

type httpPeerKey struct{}

// HTTPContext returns the call context for a request that arrived through [Listener.HTTP]. It
// carries the caller's credentials, the expected cluster ID, and the positions that the caller has
// observed.
func HTTPContext(r *http.Request) context.Context {
	caller := &peer.Peer{}
	caller.Addr, _ = r.Context().Value(httpPeerKey{}).(net.Addr)
	if r.TLS != nil {
		caller.AuthInfo = credentials.TLSInfo{State: *r.TLS}
	}
	sent := metadata.MD{}
	for _, key := range append([]string{tokenKey, wire.AuthorKey, wire.AcceptKey}, seenKeys...) {
		sent.Append(key, r.Header.Values(key)...)
	}
	return peer.NewContext(metadata.NewIncomingContext(r.Context(), sent), caller)
}
