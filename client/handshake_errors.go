package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"google.golang.org/grpc/credentials"
)

// explained wraps transport credentials to add the likely cause to handshake errors: a wrong port,
// or TLS on one side only. The errors of TLS and HTTP/2 mention neither. Each message starts with
// the address.
type explained struct {
	credentials.TransportCredentials
	addr   string
	secure bool
	readAt *instant
}

func (e explained) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := e.TransportCredentials.ClientHandshake(ctx, authority, timedConn{conn, e.readAt})
	if err != nil {
		return nil, nil, explainTLS(e.addr, err)
	}
	if !e.secure {
		secured = &firstRead{Conn: secured, addr: e.addr}
	}
	return secured, info, nil
}

func (e explained) Clone() credentials.TransportCredentials {
	e.TransportCredentials = e.TransportCredentials.Clone()
	return e
}

// The TLS alerts (RFC 8446, section 6) with which nodes reject clients.
const (
	alertInternalError         tls.AlertError = 80
	alertNoApplicationProtocol tls.AlertError = 120
)

// explainTLS adds the likely cause and remedy to a TLS handshake error.
func explainTLS(addr string, err error) error {
	var plain tls.RecordHeaderError
	var foreign x509.UnknownAuthorityError
	var elsewhere x509.HostnameError
	var alert *net.OpError
	switch {
	case errors.As(err, &plain) && bytes.HasPrefix(plain.RecordHeader[:], []byte("HTTP")):
		return fmt.Errorf("%s speaks HTTP without TLS: use the port of the node's --addr, and omit the CA if the cluster does not use TLS", addr)
	case errors.As(err, &foreign):
		return fmt.Errorf("%s has a certificate that is not signed by the configured CA: use that cluster's CA (%w)", addr, err)
	case errors.As(err, &elsewhere):
		return fmt.Errorf("%s does not match the node's certificate: dial a name that the certificate lists, or reissue it with this name (%w)", addr, err)
	case !errors.As(err, &alert) || alert.Op != "remote error":
		return err
	case alert.Err.Error() == alertNoApplicationProtocol.Error():
		return fmt.Errorf("%s speaks HTTP: use the port of the node's --addr", addr)
	case alert.Err.Error() == alertInternalError.Error():
		return fmt.Errorf("%s rejected the TLS handshake: omit the CA if the cluster does not use TLS", addr)
	}
	return err
}

// wantsTLS is the start of a TLS node's response to a plaintext client.
const wantsTLS = "HTTP/1.1 426"

// firstRead is a plaintext connection that explains a first response which is not HTTP/2.
type firstRead struct {
	net.Conn
	addr string
	done bool
}

func (c *firstRead) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.done {
		return n, err
	}
	c.done = true
	switch {
	case bytes.HasPrefix(p[:n], []byte(wantsTLS)):
		return 0, fmt.Errorf("%s requires TLS: set the cluster's CA certificate (--tls-ca, HOLDFAST_TLS_CA or WithTLS)", c.addr)
	case bytes.HasPrefix(p[:n], []byte("HTTP")):
		return 0, fmt.Errorf("%s speaks HTTP: use the port of the node's --addr", c.addr)
	case n == 0 && !errors.Is(err, net.ErrClosed):
		return 0, fmt.Errorf("%s closed the connection immediately: if the cluster uses TLS, set its CA certificate (--tls-ca, HOLDFAST_TLS_CA or WithTLS); otherwise check that this is the port of a node's --addr (%w)", c.addr, err)
	}
	return n, err
}
