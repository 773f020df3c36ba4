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
	server.Handler = closeAfterResponse(l.certificates, server.Handler)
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
	case state == http.StateActive:
		c.begin(httpStream)
	case state == http.StateIdle:
		c.end(httpStream)
	}
}

// inRequest counts the bytes of a request until its response is sent.
func (c *clientConn) inRequest(p []byte) {
	if u := c.open[httpStream]; u != nil {
		u.have += int64(len(p))
		c.count(int64(len(p)))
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
