// Package certs loads, verifies, reloads and issues the TLS certificates of nodes and clients.
//
// One CA signs them all. A certificate's subject carries the identity: the common name is the name,
// and the organization is the role.
package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// lookInterval is the minimum time between reloads.
const lookInterval = time.Second

// Files holds the paths of PEM files.
type Files struct {
	// CA may hold several certificates during a CA rotation.
	CA string
	// Cert may be followed by intermediate certificates. Cert and Key are both set or both empty,
	// since a client may present a token instead.
	Cert, Key string
}

// Source serves the current contents of [Files], for certificate rotation without a restart. It
// reloads them on access, at most once a second. If they are inconsistent, as while they are being
// replaced, the previous ones stay in use. All methods are safe for concurrent use.
type Source struct {
	// Logger, if set before first use, logs each reload, and each distinct reason for rejecting
	// one.
	Logger *slog.Logger

	files Files
	// node is the node ID that the certificate must be for, or "" for a client.
	node    string
	current atomic.Pointer[content]
	// refusal is why the updated files were rejected, or nil if they are in use.
	refusal atomic.Pointer[string]

	// reading guards the fields below. A caller that finds it locked uses the current content, so a
	// slow disk blocks only one caller.
	reading sync.Mutex
	looked  time.Time
}

// content is one loaded version of the files.
type content struct {
	ca, cert, key []byte
	certificate   *tls.Certificate
	authorities   []*x509.Certificate
	roots         *x509.CertPool
	// authority is the CA that certificate chains to.
	authority  *x509.Certificate
	expires    time.Time
	generation uint64
}

// Open loads a client's files. Its errors name the file and say what to do.
func Open(files Files) (*Source, error) { return openFiles(files, "") }

// OpenNode loads a node's files. It rejects files that would cut the node off from its peers, and
// so does every later reload, in which case the previous files stay in use.
func OpenNode(files Files, id string) (*Source, error) {
	if files.Cert == "" {
		return nil, errors.New("a node needs a certificate of its own")
	}
	return openFiles(files, id)
}

func openFiles(files Files, node string) (*Source, error) {
	switch {
	case files.CA == "":
		return nil, errors.New("no CA certificate file is configured: it is required to verify peers")
	case files.Cert != "" && files.Key == "":
		return nil, fmt.Errorf("the certificate %s is given without its key: give both or neither", files.Cert)
	case files.Cert == "" && files.Key != "":
		return nil, fmt.Errorf("the key %s is given without its certificate: give both or neither", files.Key)
	}
	first, err := files.read()
	if err == nil {
		err = first.parse(files, node)
	}
	if err != nil {
		return nil, err
	}
	first.generation = 1
	s := &Source{files: files, node: node, looked: time.Now()}
	s.current.Store(first)
	return s, nil
}

// Certificate returns the source's own certificate and key, or nil if there is none.
func (s *Source) Certificate() *tls.Certificate { return s.now().certificate }

// Roots returns the CA certificates.
func (s *Source) Roots() *x509.CertPool { return s.now().roots }

// Generation increases with each reload.
func (s *Source) Generation() uint64 { return s.now().generation }

// Authority returns the CA certificate that the source's own certificate chains to.
func (s *Source) Authority() *x509.Certificate { return s.now().authority }

// Refusal explains why the updated files were rejected and what to do. It is "" if they are in use.
func (s *Source) Refusal() string {
	s.now()
	if refusal := s.refusal.Load(); refusal != nil {
		return *refusal
	}
	return ""
}

// Expires returns the earliest expiry in the source's own certificate chain. Without a certificate
// it returns the expiry of the CA.
func (s *Source) Expires() time.Time { return s.now().expires }

// Verify verifies the certificate chain presented by a peer, leaf first, and returns its earliest
// expiry.
func (s *Source) Verify(chain []*x509.Certificate) (ends time.Time, err error) {
	ends, _, err = verify(chain, s.Roots(), x509.ExtKeyUsageClientAuth)
	return ends, err
}

// ClientTLS returns the configuration for one connection to a node. Call it for every connection,
// so that a rotated CA takes effect. A long-lived configuration would need its own
// VerifyConnection, which is not told the host name if that is an IP address.
func (s *Source) ClientTLS() *tls.Config {
	now := s.now()
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		RootCAs:    now.roots,
		// Unlike Certificates, this presents the certificate even if the node does not list its CA,
		// so the node can report what is wrong with it.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if now.certificate == nil {
				return new(tls.Certificate), nil
			}
			return now.certificate, nil
		},
	}
}

// now returns the current content, reloading the files first if that is due.
func (s *Source) now() *content {
	if !s.reading.TryLock() {
		return s.current.Load()
	}
	defer s.reading.Unlock()
	now := s.current.Load()
	if time.Since(s.looked) < lookInterval {
		return now
	}
	s.looked = time.Now()
	// Compare contents, because modification times miss a second change within one tick of the file
	// system's clock.
	next, err := s.files.read()
	if err == nil && next.equal(now) {
		s.refusal.Store(nil)
		return now
	}
	if err == nil {
		err = next.parse(s.files, s.node)
	}
	if err == nil && s.node != "" {
		err = next.follows(now, s.files)
	}
	if err != nil {
		reason := err.Error()
		if told := s.refusal.Swap(&reason); (told == nil || *told != reason) && s.Logger != nil {
			s.Logger.Warn("TLS certificate reload failed; keeping the previous certificates", "error", err, "expires", now.expires)
		}
		return now
	}
	s.refusal.Store(nil)
	next.generation = now.generation + 1
	s.current.Store(next)
	if s.Logger != nil {
		s.Logger.Info("reloaded TLS certificates", "expires", next.expires)
	}
	return next
}

// ForeignError is returned for a certificate that was not issued to the node that uses it.
type ForeignError struct{ Reason string }

func (e *ForeignError) Error() string { return e.Reason }

// checkOwner checks that a certificate was issued to node.
func checkOwner(c *x509.Certificate, node string) error {
	subject, err := SubjectOf(c)
	if err != nil {
		return &ForeignError{err.Error()}
	}
	if subject == (Subject{node, RoleNode}) {
		return nil
	}
	reason := fmt.Sprintf("it is for %q with the role %s, and node %s needs one with its own id and the role %s", subject.Name, subject.Role, node, RoleNode)
	if subject.Name != node {
		// The node's own certificate probably exists, and the setting names the wrong file.
		return &ForeignError{reason + ", such as " + node + ".pem from `holdfast cert init` or `holdfast cert issue`"}
	}
	return &ForeignError{reason + ": holdfast cert issue --dir DIR --node ID --renew"}
}

func (f Files) read() (*content, error) {
	c := &content{}
	for _, file := range []struct {
		path string
		to   *[]byte
	}{{f.CA, &c.ca}, {f.Cert, &c.cert}, {f.Key, &c.key}} {
		if file.path == "" {
			continue
		}
		var err error
		if *file.to, err = readFile(file.path); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *content) equal(other *content) bool {
	return bytes.Equal(c.ca, other.ca) && bytes.Equal(c.cert, other.cert) && bytes.Equal(c.key, other.key)
}

// follows checks that peers, which still trust the previous CA, will accept the node after it
// switches from before to c.
func (c *content) follows(before *content, files Files) error {
	if time.Now().After(before.expires) {
		return nil // peers reject the previous certificate anyway
	}
	for _, ca := range c.authorities {
		if slices.ContainsFunc(before.authorities, func(old *x509.Certificate) bool {
			return bytes.Equal(old.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
		}) {
			return nil
		}
	}
	return fmt.Errorf("%s has a different CA than before, so nodes that trust the old one would reject this node: "+
		"first put both CAs into the file on all nodes and clients, and remove the old one once all have new certificates", files.CA)
}

// parse checks that the files are consistent and, for a node, that the certificate is its own.
// files is used only in errors.
func (c *content) parse(files Files, node string) (err error) {
	if c.authorities, err = parseCertificates(files.CA, c.ca); err != nil {
		return err
	}
	c.roots = x509.NewCertPool()
	for _, ca := range c.authorities {
		c.roots.AddCert(ca)
		if ca.NotAfter.After(c.expires) {
			c.expires = ca.NotAfter
		}
	}
	if files.Cert == "" {
		return nil
	}
	own, err := parseCertificates(files.Cert, c.cert)
	if err != nil {
		return err
	}
	if err := checkKey(files.Key, c.key); err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(c.cert, c.key)
	if err != nil {
		return fmt.Errorf("%s is not the key of %s: %w", files.Key, files.Cert, err)
	}
	c.certificate = &pair
	if c.expires, c.authority, err = verify(own, c.roots, x509.ExtKeyUsageAny); err != nil {
		return fmt.Errorf("%s: %w", files.Cert, err)
	}
	if node == "" {
		return nil
	}
	if err := checkOwner(own[0], node); err != nil {
		return fmt.Errorf("%s: %w", files.Cert, err)
	}
	return nil
}

// verify verifies a chain, leaf first. It returns until when a peer with these roots will accept
// it, and the root that gives that expiry.
func verify(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) (ends time.Time, authority *x509.Certificate, err error) {
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	chains, err := chain[0].Verify(options)
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		// Omit the current time, so that the same problem always has the same message.
		return ends, nil, fmt.Errorf("the certificate of %q has expired or is not yet valid (valid from %s to %s): issue a new one, or set the clocks correctly", invalid.Cert.Subject.CommonName,
			invalid.Cert.NotBefore.UTC().Format(time.RFC3339), invalid.Cert.NotAfter.UTC().Format(time.RFC3339))
	case err != nil:
		return ends, nil, fmt.Errorf("the given CA did not issue this certificate: %w", err)
	}
	for _, chain := range chains {
		first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if first.NotAfter.After(ends) {
			ends, authority = first.NotAfter, chain[len(chain)-1]
		}
	}
	return ends, authority, nil
}
