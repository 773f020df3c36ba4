package transport

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

// nodeProtocol is the ALPN protocol between nodes. Clients negotiate HTTP/2.
const nodeProtocol = "holdfast"

// ownCertificate returns a self-signed certificate, which proves only possession of the instance
// key.
func ownCertificate(key ed25519.PrivateKey) (*tls.Certificate, error) {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// nodeTLS returns the mTLS configuration for both sides of a peer connection. The dialer verifies
// the peer's certificate during the TLS handshake. The acceptor does so after the preface, so that
// it can report why it rejects the peer.
func (l *Listener) nodeTLS() *tls.Config {
	certificate := l.ownCertificate
	if l.certificates != nil {
		certificate = l.certificates.Certificate()
	}
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		NextProtos:   []string{nodeProtocol},
		Certificates: []tls.Certificate{*certificate},
		ClientAuth:   tls.RequireAnyClientCert,
		// checkNode verifies the certificate. Nodes may move, so host names are not checked.
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		// SNI exposes the dialer's node ID on the network, which fault injection relies on.
		ServerName: l.identity.Self().NodeID,
	}
}

// checkNode verifies that a certificate belongs to a node of this cluster. Without configured
// certificates any Ed25519 key passes, and checkName matches it against the instance ID.
func (l *Listener) checkNode(chain []*x509.Certificate) error {
	if l.certificates == nil {
		if _, ok := chain[0].PublicKey.(ed25519.PublicKey); !ok {
			return errors.New("the peer uses certificates (--tls-cert) but this node does not: start all nodes with certificates")
		}
		return nil
	}
	if _, err := l.certificates.Verify(chain); err != nil {
		return err
	}
	subject, err := certs.SubjectOf(chain[0])
	if err == nil && subject.Role != certs.RoleNode {
		err = fmt.Errorf("the certificate of %q has the role %s, not node", subject.Name, subject.Role)
	}
	return err
}

// checkName verifies that a certificate matches the peer's claimed identity.
func (l *Listener) checkName(certificate *x509.Certificate, peer Hello) error {
	if l.certificates != nil {
		if name := certificate.Subject.CommonName; name != peer.NodeID {
			return fmt.Errorf("node %q presented the certificate of %q", peer.NodeID, name)
		}
		return nil
	}
	if key, ok := certificate.PublicKey.(ed25519.PublicKey); !ok || l.identity.InstanceOf(key) != peer.InstanceID {
		return fmt.Errorf("node %q does not have the key of instance %q", peer.NodeID, peer.InstanceID)
	}
	return nil
}

// proof computes the proof of cluster membership for one side of a connection, bound to the TLS
// session. Each node sends its own and recomputes the peer's. magic selects the side.
func (l *Listener) proof(conn *tls.Conn, magic string) (string, error) {
	state := conn.ConnectionState()
	binding, err := state.ExportKeyingMaterial("EXPORTER-holdfast", []byte(magic), 32)
	if err != nil {
		return "", err
	}
	return l.identity.Proof(binding), nil
}

// tcpOf returns the innermost connection, which is the TCP connection.
func tcpOf(conn net.Conn) net.Conn {
	if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return tcpOf(wrapper.NetConn())
	}
	return conn
}

// checkProofs verifies the peer's identity and, except for a peer handshake, its membership in this
// cluster.
func (l *Listener) checkProofs(conn *tls.Conn, f frame, magic string, purpose Purpose) error {
	if err := l.checkName(conn.ConnectionState().PeerCertificates[0], f.hello); err != nil || purpose == PurposeMeet {
		return err
	}
	want, err := l.proof(conn, magic)
	if err != nil {
		return err
	}
	if !hmac.Equal([]byte(want), []byte(f.proof)) {
		return fmt.Errorf("node %q does not know the secret of cluster %q", f.hello.NodeID, f.hello.ClusterID)
	}
	return l.identity.Refuses(f.hello)
}

// recheckEvery is how often open connections are reverified.
const recheckEvery = time.Second

// recheck closes connections that would be rejected if opened again, because the node was removed
// or its certificate or CA is invalid.
func (l *Listener) recheck() {
	ticker := time.NewTicker(recheckEvery)
	defer ticker.Stop()
	for {
		select {
		case <-l.ctx.Done():
			return
		case <-ticker.C:
		}
		l.closeAdmitted(func(s *nodeStream) bool {
			err := l.recheckNode(s)
			if err != nil {
				l.refusals.log("closed peer connection", s.peer.NodeID, s.RemoteAddr(), err)
			}
			return err != nil
		})
		if l.certificates != nil {
			l.clients.recycleOutdated(l.certificates)
		}
	}
}

// recheckNode returns an error if the stream must be closed.
func (l *Listener) recheckNode(s *nodeStream) error {
	if err := l.identity.Refuses(s.peer); err != nil {
		return err
	}
	err := l.checkNode(s.shown.chain)
	if s.goAway != nil && (err != nil || s.shown.shouldReconnect(l.certificates) || s.generation != l.generation()) {
		s.goAway.send(s.Conn)
	}
	if err != nil && !s.over {
		s.over = true // in-flight calls have until the next check
		return nil
	}
	return err
}

// generation changes with this node's certificates.
func (l *Listener) generation() uint64 {
	if l.certificates == nil {
		return 0
	}
	return l.certificates.Generation()
}

// tlsFor selects the TLS configuration by the requested ALPN protocol.
func (l *Listener) tlsFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	switch {
	case slices.Contains(hello.SupportedProtos, nodeProtocol):
		return l.nodeTLS(), nil
	case l.certificates == nil:
		return nil, errors.New("client uses TLS but this node has no certificates: start the node with --tls-cert, or connect without TLS")
	default:
		return ClientTLS(l.certificates, "h2"), nil
	}
}

// ClientTLS returns the server-side TLS configuration for client connections. A client certificate
// is optional; clients without one authenticate with a token.
func ClientTLS(source *certs.Source, protocol string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, Certificates: []tls.Certificate{*source.Certificate()},
		ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: source.Roots(),
	}
}

// clientCredentials exposes the client's certificate to gRPC. The listener has already performed
// the handshake.
type clientCredentials struct {
	credentials.TransportCredentials
}

// ServerHandshake implements credentials.TransportCredentials.
func (clientCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secure, ok := conn.(*clientConn).Conn.(*tls.Conn)
	if !ok {
		return nil, nil, errors.New("client did not use TLS")
	}
	return conn, credentials.TLSInfo{State: secure.ConnectionState(), CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
}
