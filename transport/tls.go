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

// nodeProtocol is what nodes ask each other for in the TLS handshake (ALPN).
// Clients ask for HTTP/2.
const nodeProtocol = "holdfast"

// ownCertificate makes a certificate of an instance's key. It says nothing but
// that the node has the key.
func ownCertificate(key ed25519.PrivateKey) (*tls.Certificate, error) {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

// nodeTLS is the configuration of TLS between nodes, for both sides. The dialer checks the
// other certificate in the handshake. The acceptor does so after the preface, since it could
// not tell the reason of a refusal before.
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
		// checkNode looks at the certificate: nodes may move, so host names mean nothing.
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		// The id of the dialing node can be read on the network. Fault injection needs it.
		ServerName: l.identity.Self().NodeID,
	}
}

// checkNode checks that a certificate belongs to a node of this cluster. If the operator has
// given no certificates, each is accepted here: checkName compares its key with the instance.
func (l *Listener) checkNode(chain []*x509.Certificate) error {
	if l.certificates == nil {
		if _, ok := chain[0].PublicKey.(ed25519.PublicKey); !ok {
			return errors.New("the other node has certificates (--tls-cert) and this one has none: start all nodes with them")
		}
		return nil
	}
	if _, err := l.certificates.Verify(chain); err != nil {
		return err
	}
	subject, err := certs.SubjectOf(chain[0])
	if err == nil && subject.Role != certs.RoleNode {
		err = fmt.Errorf("the certificate of %q is for the role %s, and not for a node", subject.Name, subject.Role)
	}
	return err
}

// checkName checks that a certificate belongs to the node that the peer says it is.
func (l *Listener) checkName(certificate *x509.Certificate, peer Hello) error {
	if l.certificates != nil {
		if name := certificate.Subject.CommonName; name != peer.NodeID {
			return fmt.Errorf("node %q has the certificate of %q", peer.NodeID, name)
		}
		return nil
	}
	if key, ok := certificate.PublicKey.(ed25519.PublicKey); !ok || l.identity.InstanceOf(key) != peer.InstanceID {
		return fmt.Errorf("node %q does not have the key of instance %q", peer.NodeID, peer.InstanceID)
	}
	return nil
}

// proof makes the proof that one side of a connection belongs to this node's cluster. This
// node sends its own proof, and compares the proof that it gets with the one that it makes
// for the other side. magic names the side.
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
	for {
		switch c := conn.(type) {
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		default:
			return conn
		}
	}
}

// checkProofs checks that a node is who its frame says, and, unless the two only
// meet, that it belongs to this node's cluster.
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

// recheckEvery is how often open connections are checked again.
const recheckEvery = time.Second

// recheck ends connections that would be refused by now: their node was removed, or their
// certificate or its CA does not count any more.
func (l *Listener) recheck() {
	defer l.tasks.Done()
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
				l.refusals.log("closed the connection of a node", s.peer.NodeID, s.RemoteAddr(), err)
			}
			return err != nil
		})
		if l.certificates != nil {
			l.clients.leaveOutdated(l.certificates)
		}
	}
}

// recheckNode returns the reason why a stream has to be closed now, nil for none.
func (l *Listener) recheckNode(s *nodeStream) error {
	if err := l.identity.Refuses(s.peer); err != nil {
		return err
	}
	err := l.checkNode(s.shown.chain)
	if s.goAway != nil && (err != nil || s.shown.shouldLeave(l.certificates) || s.generation != l.generation()) {
		s.goAway.send(s.Conn)
	}
	if err != nil && !s.over {
		s.over = true // calls under way have until the next look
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

// tlsFor chooses the configuration by the protocol that the other side asks for.
func (l *Listener) tlsFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	switch {
	case slices.Contains(hello.SupportedProtos, nodeProtocol):
		return l.nodeTLS(), nil
	case l.certificates == nil:
		return nil, errors.New("a client uses TLS, and this node has no certificates: start it with --tls-cert, or the client without")
	default:
		return ClientTLS(l.certificates, "h2"), nil
	}
}

// ClientTLS is the configuration of TLS for clients. A client without a certificate needs a
// token.
func ClientTLS(source *certs.Source, protocol string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, Certificates: []tls.Certificate{*source.Certificate()},
		ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: source.Roots(),
	}
}

// clientCredentials gives gRPC the certificate of a client. The listener has done the
// handshake already.
type clientCredentials struct {
	credentials.TransportCredentials
}

// ServerHandshake implements credentials.TransportCredentials.
func (clientCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secure, ok := conn.(*clientConn).Conn.(*tls.Conn)
	if !ok {
		return nil, nil, errors.New("a client without TLS")
	}
	return conn, credentials.TLSInfo{State: secure.ConnectionState(), CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
}
