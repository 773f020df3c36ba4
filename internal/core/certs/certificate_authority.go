package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"time"
)

const (
	// AuthorityLife is how long the certificate of a CA is valid, and DefaultLife
	// that of everybody else.
	AuthorityLife = 10 * 365 * 24 * time.Hour
	DefaultLife   = 365 * 24 * time.Hour
	// backdated is for machines whose clocks are behind.
	backdated = 10 * time.Minute
)

// Authority is a CA.
type Authority struct {
	pair tls.Certificate
	pem  Pair
}

// Pair is a certificate and its private key, in PEM.
type Pair struct{ Cert, Key []byte }

// NewAuthority makes a CA.
func NewAuthority() (*Authority, error) {
	now := time.Now()
	// Each has a name of its own, to tell them apart while one takes the place of
	// another.
	made, err := sign(&x509.Certificate{
		Subject:               pkix.Name{CommonName: "Holdfast CA " + rand.Text()[:8]},
		NotBefore:             now.Add(-backdated),
		NotAfter:              now.Add(AuthorityLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
	}, nil)
	if err != nil {
		return nil, err
	}
	return parseAuthority(made)
}

// OpenAuthority reads a CA from its files.
func OpenAuthority(certFile, keyFile string) (*Authority, error) {
	var p Pair
	var err error
	if p.Cert, err = readFile(certFile); err != nil {
		return nil, err
	}
	if p.Key, err = readFile(keyFile); err != nil {
		return nil, err
	}
	if err := checkKey(keyFile, p.Key); err != nil {
		return nil, err
	}
	a, err := parseAuthority(p)
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", certFile, keyFile, err)
	}
	return a, nil
}

func parseAuthority(p Pair) (*Authority, error) {
	pair, err := tls.X509KeyPair(p.Cert, p.Key)
	switch {
	case err != nil:
		return nil, err
	case !pair.Leaf.IsCA:
		return nil, fmt.Errorf("the certificate of %q is not a CA certificate", pair.Leaf.Subject.CommonName)
	case time.Now().After(pair.Leaf.NotAfter):
		return nil, fmt.Errorf("the CA expired on %s: create a new one in another directory", pair.Leaf.NotAfter.UTC().Format(time.DateOnly))
	}
	return &Authority{pair: pair, pem: p}, nil
}

// Pair returns the CA's own certificate and key.
func (a *Authority) Pair() Pair { return a.pem }

// Issue makes a certificate with a new key. One for a node serves both ways, one
// for a client not as a server. Hosts are names and IP addresses. It does not
// outlive the CA.
func (a *Authority) Issue(subject Subject, hosts []string, life time.Duration) (Pair, error) {
	now := time.Now()
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: subject.Name, Organization: []string{subject.Role}},
		NotBefore:   now.Add(-backdated),
		NotAfter:    now.Add(life),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if _, err := SubjectOf(template); err != nil {
		return Pair{}, err
	}
	if template.NotAfter.After(a.pair.Leaf.NotAfter) {
		template.NotAfter = a.pair.Leaf.NotAfter
	}
	if subject.Role == RoleNode {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return sign(template, &a.pair)
}

// sign makes a key and its certificate. Without an issuer it signs itself.
func sign(template *x509.Certificate, issuer *tls.Certificate) (Pair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Pair{}, err
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	// Without a serial number, it gets a random one.
	cert, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return Pair{}, err
	}
	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw}),
	}, nil
}

// Create writes both files, the key for its owner only. It overwrites nothing:
// if one of them exists, the error is os.ErrExist, and neither is written.
func (p Pair) Create(certFile, keyFile string) error {
	if err := create(keyFile, p.Key, 0o600); err != nil {
		return err
	}
	if err := create(certFile, p.Cert, 0o644); err != nil {
		return errors.Join(err, os.Remove(keyFile))
	}
	return nil
}

// Replace writes both files, also over earlier ones. Who reads them in the moment
// between the two finds a key that does not fit.
func (p Pair) Replace(certFile, keyFile string) error {
	const suffix = ".new"
	next := [2]string{certFile + suffix, keyFile + suffix}
	// What a replacement has left that was interrupted.
	_ = os.Remove(next[0])
	_ = os.Remove(next[1])
	if err := p.Create(next[0], next[1]); err != nil {
		return err
	}
	return errors.Join(os.Rename(next[1], keyFile), os.Rename(next[0], certFile))
}

func create(path string, content []byte, mode os.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
