// Package certs reads, checks and makes the certificates of nodes and clients.
//
// One CA signs them all. A certificate says who it is for in its subject: the
// common name is the name, the organization the role.
package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxFileBytes bounds a file, which normally has a few kilobytes.
	maxFileBytes = 1 << 20
	// lookInterval is how often files are read again at most.
	lookInterval = time.Second
)

// Files are the paths of PEM files.
type Files struct {
	// CA may hold several certificates, while one CA takes the place of another.
	CA string
	// Cert may hold intermediate certificates behind its own. Cert and Key are both
	// given or both empty: a client may show a token instead.
	Cert, Key string
}

// Source is what Files hold now: it reads them again when somebody asks, once a
// second at most. If they do not fit together, as while they are being replaced,
// the earlier ones stay in use. All methods are safe for concurrent use.
type Source struct {
	// Logger, if set before the first use, hears of changes, and once of each reason
	// why changed files are not used.
	Logger *slog.Logger

	files Files
	// node is the id of the node that the certificate has to be for, "" for a client.
	node    string
	current atomic.Pointer[content]
	// refusal says why changed files are not in use, nil if they are.
	refusal atomic.Pointer[string]

	// reading guards what follows. Who finds it locked goes on with what is current,
	// so that a slow disk holds up one caller only.
	reading sync.Mutex
	looked  time.Time
}

// content is what the files held at one time.
type content struct {
	ca, cert, key []byte
	certificate   *tls.Certificate
	authorities   []*x509.Certificate
	roots         *x509.CertPool
	// authority is that of certificate.
	authority  *x509.Certificate
	expires    time.Time
	generation uint64
}

// Open reads the files of a client. Its errors name the file, and say what to do.
func Open(files Files) (*Source, error) { return openFiles(files, "") }

// OpenNode reads the files of a node. It refuses files that would cut the node off, and
// so does the source when they change: the earlier ones then stay in use.
func OpenNode(files Files, id string) (*Source, error) {
	if files.Cert == "" {
		return nil, errors.New("a node needs a certificate of its own")
	}
	return openFiles(files, id)
}

func openFiles(files Files, node string) (*Source, error) {
	switch {
	case files.CA == "":
		return nil, errors.New("the file with the certificate of the CA is not given, and nothing can be checked without it")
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

// Certificate returns the own certificate with its key, or nil if there is none.
func (s *Source) Certificate() *tls.Certificate { return s.now().certificate }

// Roots returns the certificates of the CA.
func (s *Source) Roots() *x509.CertPool { return s.now().roots }

// Generation grows with each change.
func (s *Source) Generation() uint64 { return s.now().generation }

// Authority returns the certificate of the CA on which the own one rests.
func (s *Source) Authority() *x509.Certificate { return s.now().authority }

// Refusal says why changed files are not in use, and what to do. It is "" if they are.
func (s *Source) Refusal() string {
	s.now()
	if refusal := s.refusal.Load(); refusal != nil {
		return *refusal
	}
	return ""
}

// Expires returns when the own certificate, or what it rests on, ends. Without
// an own certificate it is the end of the CA.
func (s *Source) Expires() time.Time { return s.now().expires }

// Verify checks who issued the certificate that the other side of a connection has
// shown, with those it rests on behind it. It returns when the first of them ends.
func (s *Source) Verify(chain []*x509.Certificate) (ends time.Time, err error) {
	ends, _, err = verify(chain, s.Roots(), x509.ExtKeyUsageClientAuth)
	return ends, err
}

// ClientTLS returns the configuration for one connection to a node. Ask for a
// new one for each connection, so that a changed CA counts. A configuration that
// lasts would need a VerifyConnection of its own, which does not learn the name
// of the host if that is an IP address.
func (s *Source) ClientTLS() *tls.Config {
	now := s.now()
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		RootCAs:    now.roots,
		// Unlike Certificates, this shows the certificate also if the node does not
		// list its CA. The node can then say what is wrong with it.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if now.certificate == nil {
				return new(tls.Certificate), nil
			}
			return now.certificate, nil
		},
	}
}

// now looks for changed files if that is due.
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
	// The content is compared, not the time of change: that misses a second change
	// within one tick of the file system's clock.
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
			s.Logger.Warn("changed certificates are not used, the earlier ones stay in use", "error", err, "expires", now.expires)
		}
		return now
	}
	s.refusal.Store(nil)
	next.generation = now.generation + 1
	s.current.Store(next)
	if s.Logger != nil {
		s.Logger.Info("changed certificates are in use", "expires", next.expires)
	}
	return next
}

// ForeignError is returned for a certificate that is not for the node that uses it.
type ForeignError struct{ Reason string }

func (e *ForeignError) Error() string { return e.Reason }

// checkOwner checks that a certificate is that of a node.
func checkOwner(c *x509.Certificate, node string) error {
	subject, err := SubjectOf(c)
	if err != nil {
		return &ForeignError{err.Error()}
	}
	if subject != (Subject{node, RoleNode}) {
		return &ForeignError{fmt.Sprintf("it is for %q with the role %s, and node %s needs one with its own id and the role %s: holdfast cert issue --dir FOLDER --node %s --renew",
			subject.Name, subject.Role, node, RoleNode, node)}
	}
	return nil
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

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(path, "~") {
		return nil, fmt.Errorf("%w: ~ is replaced by a shell only, so write the whole path", err)
	}
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if len(raw) > maxFileBytes {
		return nil, fmt.Errorf("%s has more than %d bytes: it is no file of certificates", path, maxFileBytes)
	}
	return raw, nil
}

func (c *content) equal(other *content) bool {
	return bytes.Equal(c.ca, other.ca) && bytes.Equal(c.cert, other.cert) && bytes.Equal(c.key, other.key)
}

// follows checks that others accept a node that changes from one content to the next:
// they still have the earlier CA.
func (c *content) follows(before *content, files Files) error {
	if time.Now().After(before.expires) {
		return nil // nobody accepts that one
	}
	for _, ca := range c.authorities {
		if slices.ContainsFunc(before.authorities, func(old *x509.Certificate) bool {
			return bytes.Equal(old.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
		}) {
			return nil
		}
	}
	return fmt.Errorf("%s has another CA than before, and nodes that have the earlier one would refuse this node: "+
		"put both into the file on all nodes and clients first, one behind the other, and take the earlier one out when all have new certificates", files.CA)
}

// parse checks that the files fit together, and for a node that the certificate is its
// own. files is for the errors.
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

// verify checks a certificate, with those it rests on behind it. It returns until when it
// will be accepted by who knows these roots, and which of them that is due to.
func verify(chain []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) (ends time.Time, authority *x509.Certificate, err error) {
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	chains, err := chain[0].Verify(options)
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		// Without the current time, so that the same reason has the same text.
		return ends, nil, fmt.Errorf("the certificate of %q is valid from %s to %s only: issue a new one, or set the clocks right", invalid.Cert.Subject.CommonName,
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

// ErrOnlyKey is returned for a file that holds a private key and no certificate.
var ErrOnlyKey = errors.New("a private key is there, but no certificate")

// ReadCertificates returns the certificates in a file. Errors: ErrOnlyKey.
func ReadCertificates(path string) ([]*x509.Certificate, error) {
	raw, err := readFile(path)
	if err != nil {
		return nil, err
	}
	return parseCertificates(path, raw)
}

func parseCertificates(path string, raw []byte) ([]*x509.Certificate, error) {
	var found []*x509.Certificate
	key := false
	for {
		var block *pem.Block
		if block, raw = pem.Decode(raw); block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			key = key || strings.HasSuffix(block.Type, "PRIVATE KEY")
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		found = append(found, c)
	}
	if len(found) == 0 && key {
		return nil, fmt.Errorf("%s: %w", path, ErrOnlyKey)
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s holds no certificate: it must be a PEM file with \"BEGIN CERTIFICATE\"", path)
	}
	return found, nil
}
