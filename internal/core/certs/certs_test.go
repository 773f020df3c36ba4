package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// folder is a CA with the files that it writes to.
type folder struct {
	*Authority
	t   *testing.T
	dir string
}

func newFolder(t *testing.T) folder {
	return folder{newAuthority(t), t, t.TempDir()}
}

func newAuthority(t *testing.T) *Authority {
	t.Helper()
	a, err := NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func issue(t *testing.T, a *Authority, s Subject, life time.Duration, hosts ...string) Pair {
	t.Helper()
	p, err := a.Issue(s, hosts, life)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// files issues a certificate, and writes it and the CA.
func (f folder) files(s Subject, hosts ...string) Files {
	f.t.Helper()
	files := Files{CA: filepath.Join(f.dir, "ca.pem"), Cert: filepath.Join(f.dir, s.Name+".pem"), Key: filepath.Join(f.dir, s.Name+"-key.pem")}
	write(f.t, files.CA, f.Pair().Cert)
	if err := issue(f.t, f.Authority, s, DefaultLife, hosts...).Create(files.Cert, files.Key); err != nil {
		f.t.Fatal(err)
	}
	return files
}

func write(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, files Files) *Source {
	t.Helper()
	s, err := Open(files)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// lookAgain makes a source look at its files when it is asked next.
func (s *Source) lookAgain() {
	s.reading.Lock()
	defer s.reading.Unlock()
	s.looked = time.Time{}
}

// errRefusedByNode is the end of a connection that the client had accepted.
var errRefusedByNode = errors.New("the node refused the client")

// handshake connects two sides over loopback, the client to a name of the host.
func handshake(t *testing.T, server, client *Source, host string) error {
	t.Helper()
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		MinVersion: tls.VersionTLS13, ClientCAs: server.Roots(), ClientAuth: tls.RequireAndVerifyClientCert,
		Certificates: []tls.Certificate{*server.Certificate()},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	served := make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err == nil {
			err = errors.Join(conn.(*tls.Conn).Handshake(), conn.Close())
		}
		served <- err
	}()
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	conn, err := tls.Dial("tcp", net.JoinHostPort(host, port), client.ClientTLS())
	if err != nil {
		<-served
		return err
	}
	defer conn.Close()
	if err := <-served; err != nil {
		return fmt.Errorf("%w: %w", errRefusedByNode, err)
	}
	return nil
}

func TestClientsCheckNodes(t *testing.T) {
	f := newFolder(t)
	server := open(t, f.files(Subject{"n1", RoleNode}, "127.0.0.1", "localhost"))
	client := open(t, f.files(Subject{"mail", RoleApp}))
	for _, host := range []string{"127.0.0.1", "localhost"} {
		if err := handshake(t, server, client, host); err != nil {
			t.Errorf("%s: %v", host, err)
		}
	}

	t.Run("the host must be in the certificate", func(t *testing.T) {
		for listed, dialed := range map[string]string{"127.0.0.1": "localhost", "localhost": "127.0.0.1", "192.0.2.1": "127.0.0.1"} {
			other := open(t, newFolderOf(t, f.Authority).files(Subject{"n2", RoleNode}, listed))
			var wrong x509.HostnameError
			if err := handshake(t, other, client, dialed); !errors.As(err, &wrong) {
				t.Errorf("%s at a node of %s: %v", dialed, listed, err)
			}
		}
	})
	t.Run("a client cannot pass for a node", func(t *testing.T) {
		false := open(t, newFolderOf(t, f.Authority).files(Subject{"mail", RoleApp}, "127.0.0.1"))
		if err := handshake(t, false, client, "127.0.0.1"); err == nil || !strings.Contains(err.Error(), "usage") {
			t.Errorf("a certificate of a client served: %v", err)
		}
	})
	t.Run("without a certificate the node refuses", func(t *testing.T) {
		if err := handshake(t, server, open(t, Files{CA: client.files.CA}), "127.0.0.1"); !errors.Is(err, errRefusedByNode) {
			t.Errorf("it was let in: %v", err)
		}
	})
}

func newFolderOf(t *testing.T, a *Authority) folder { return folder{a, t, t.TempDir()} }

// TestOneCAReplacesAnother goes the way of an operator: both CAs everywhere, then
// new certificates, then the old CA away.
func TestOneCAReplacesAnother(t *testing.T) {
	before, after := newFolder(t), newAuthority(t)
	node, app := before.files(Subject{"n1", RoleNode}, "127.0.0.1"), before.files(Subject{"mail", RoleApp})
	server, client := open(t, node), open(t, app)
	connects := func(want bool) {
		t.Helper()
		server.lookAgain()
		client.lookAgain()
		if err := handshake(t, server, client, "127.0.0.1"); (err == nil) != want {
			t.Fatalf("connected: %v", err)
		}
	}
	connects(true)

	foreign := open(t, newFolderOf(t, after).files(Subject{"n1", RoleNode}, "127.0.0.1"))
	if err := handshake(t, foreign, client, "127.0.0.1"); err == nil || errors.Is(err, errRefusedByNode) {
		t.Fatalf("the client accepted a node of another CA: %v", err)
	}
	write(t, app.CA, append(before.Pair().Cert, after.Pair().Cert...))
	client.lookAgain()
	if err := handshake(t, foreign, client, "127.0.0.1"); !errors.Is(err, errRefusedByNode) {
		t.Fatalf("the client knows the new CA, and that node only the new one: %v", err)
	}

	connects(true)
	for files, s := range map[Files]Subject{node: {"n1", RoleNode}, app: {"mail", RoleApp}} {
		if err := issue(t, after, s, DefaultLife, "127.0.0.1").Replace(files.Cert, files.Key); err != nil {
			t.Fatal(err)
		}
		connects(true)
	}
	write(t, app.CA, after.Pair().Cert)
	connects(true)
	if err := handshake(t, foreign, client, "127.0.0.1"); err != nil {
		t.Error(err)
	}
	if g := client.Generation(); g != 4 {
		t.Errorf("after three changes it is generation %d", g)
	}
}

func TestFilesThatDoNotFitAreNotUsed(t *testing.T) {
	f := newFolder(t)
	files := f.files(Subject{"n1", RoleNode}, "127.0.0.1")
	s := open(t, files)
	var log bytes.Buffer
	s.Logger = slog.New(slog.NewTextHandler(&log, nil))
	old := s.Certificate()
	next := issue(t, f.Authority, Subject{"n1", RoleNode}, DefaultLife)

	write(t, files.Cert, next.Cert) // its key is still to come
	for range 3 {
		s.lookAgain()
		if s.Certificate() != old || s.Generation() != 1 {
			t.Fatal("a certificate without its key is in use")
		}
	}
	if n := strings.Count(log.String(), "level=WARN"); n != 1 || !strings.Contains(log.String(), "n1-key.pem is not the key of") {
		t.Errorf("it was reported %d times: %s", n, log.String())
	}
	if err := os.Remove(files.Key); err != nil {
		t.Fatal(err)
	}
	s.lookAgain()
	if s.Certificate() != old || strings.Count(log.String(), "level=WARN") != 2 {
		t.Errorf("a missing key: %s", log.String())
	}

	write(t, files.Key, next.Key)
	if s.Certificate() != old {
		t.Error("the files are read more than once a second")
	}
	s.lookAgain()
	if s.Certificate() == old || s.Generation() != 2 {
		t.Error("the new certificate is not in use")
	}
}

// TestANodeKeepsTheCertificateThatOthersAccept has files changed as people mix them up.
func TestANodeKeepsTheCertificateThatOthersAccept(t *testing.T) {
	f, other := newFolder(t), newAuthority(t)
	files := f.files(Subject{"n1", RoleNode})
	s, err := OpenNode(files, "n1")
	if err != nil {
		t.Fatal(err)
	}
	before := s.Certificate()
	ca := f.Pair().Cert
	for says, change := range map[string]struct {
		subject Subject
		life    time.Duration
		by      *Authority
		ca      []byte
	}{
		`it is for "n2" with the role node`:     {Subject{"n2", RoleNode}, DefaultLife, f.Authority, ca},
		`it is for "n1" with the role app`:      {Subject{"n1", RoleApp}, DefaultLife, f.Authority, ca},
		"has expired or is not yet valid":       {Subject{"n1", RoleNode}, -time.Minute, f.Authority, ca},
		"the given CA did not issue":            {Subject{"n1", RoleNode}, DefaultLife, other, ca},
		"ca.pem has a different CA than before": {Subject{"n1", RoleNode}, DefaultLife, other, other.Pair().Cert},
	} {
		write(t, files.CA, change.ca)
		pair := issue(t, change.by, change.subject, change.life)
		write(t, files.Key, pair.Key)
		write(t, files.Cert, pair.Cert)
		s.lookAgain()
		if s.Certificate() != before || !strings.Contains(s.Refusal(), says) {
			t.Errorf("%+v: %q, want %q", change.subject, s.Refusal(), says)
		}
		if _, err := OpenNode(files, "n1"); (err == nil) != strings.Contains(says, "a different CA") {
			t.Errorf("a start with what is refused later, %q: %v", says, err)
		}
	}
	write(t, files.CA, append(bytes.Clone(ca), other.Pair().Cert...))
	pair := issue(t, other, Subject{"n1", RoleNode}, DefaultLife)
	write(t, files.Key, pair.Key)
	write(t, files.Cert, pair.Cert)
	s.lookAgain()
	if s.Certificate() == before || s.Refusal() != "" {
		t.Errorf("with both CAs: %q", s.Refusal())
	}
}

func TestOpenSaysWhatIsWrong(t *testing.T) {
	f, other := newFolder(t), newFolder(t)
	good, foreign := f.files(Subject{"n1", RoleNode}), other.files(Subject{"n1", RoleNode})
	ended := Files{good.CA, filepath.Join(f.dir, "old.pem"), filepath.Join(f.dir, "old-key.pem")}
	if err := issue(t, f.Authority, Subject{"old", RoleNode}, -time.Minute).Create(ended.Cert, ended.Key); err != nil {
		t.Fatal(err)
	}
	large := filepath.Join(f.dir, "large.pem")
	write(t, large, make([]byte, maxFileBytes+1))
	for says, files := range map[string]Files{
		"no CA certificate file is configured":  {},
		"without its key":                       {CA: good.CA, Cert: good.Cert},
		"without its certificate":               {CA: good.CA, Key: good.Key},
		"no-such.pem":                           {CA: "no-such.pem"},
		"n1-key.pem: found a private key":       {CA: good.Key},
		"certs_test.go holds no certificate":    {CA: "certs_test.go"},
		"large.pem is 1048577 bytes":            {CA: large},
		"is not the key of":                     {good.CA, good.Cert, foreign.Key},
		"n1.pem: the given CA did not issue":    {good.CA, foreign.Cert, foreign.Key},
		`"old" has expired or is not yet valid`: ended,
	} {
		if _, err := Open(files); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%+v: %v, want %q", files, err, says)
		}
	}
}

func TestExpires(t *testing.T) {
	f := newFolder(t)
	files := f.files(Subject{"n1", RoleNode})
	near := func(got time.Time, life time.Duration) {
		t.Helper()
		if off := time.Until(got) - life; off.Abs() > time.Minute {
			t.Errorf("it expires on %v", got)
		}
	}
	near(open(t, files).Expires(), DefaultLife)
	near(open(t, Files{CA: files.CA}).Expires(), AuthorityLife)
	if err := issue(t, f.Authority, Subject{"n1", RoleNode}, 2*AuthorityLife).Replace(files.Cert, files.Key); err != nil {
		t.Fatal(err)
	}
	near(open(t, files).Expires(), AuthorityLife)
}

func TestSubjectOf(t *testing.T) {
	for _, test := range []struct {
		name          string
		organizations []string
		says          string
	}{
		{"n1", []string{"node"}, ""},
		{"ada", []string{"operator"}, ""},
		{"", []string{"node"}, "no common name"},
		{"n1", nil, "exactly one"},
		{"n1", []string{"node", "operator"}, "exactly one"},
		{"n1", []string{"session"}, "exactly one"},
	} {
		got, err := SubjectOf(&x509.Certificate{Subject: pkix.Name{CommonName: test.name, Organization: test.organizations}})
		if test.says == "" && (err != nil || got != Subject{test.name, test.organizations[0]}) || test.says != "" && (err == nil || !strings.Contains(err.Error(), test.says)) {
			t.Errorf("%q of %q: %+v, %v", test.name, test.organizations, got, err)
		}
	}
	if _, err := newAuthority(t).Issue(Subject{"n1", "king"}, nil, DefaultLife); err == nil {
		t.Error("a certificate with an unknown role was issued")
	}
}
