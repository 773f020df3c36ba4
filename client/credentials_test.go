package client

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
)

// authority is a CA whose files are in a folder.
type authority struct {
	*certs.Authority
	dir string
}

func newAuthority(t *testing.T) authority {
	t.Helper()
	ca, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	a := authority{ca, t.TempDir()}
	writeFile(t, filepath.Join(a.dir, "ca.pem"), string(ca.Pair().Cert))
	return a
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (a authority) issue(t *testing.T, name, role string, hosts ...string) TLSFiles {
	t.Helper()
	files := TLSFiles{filepath.Join(a.dir, "ca.pem"), filepath.Join(a.dir, name+".pem"), filepath.Join(a.dir, name+"-key.pem")}
	pair, err := a.Issue(certs.Subject{Name: name, Role: role}, hosts, certs.DefaultLife)
	if err == nil {
		err = pair.Replace(files.Cert, files.Key)
	}
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// serveTLS starts a node that checks the certificates of clients that have one.
func serveTLS(t *testing.T, a authority, answer answerFunc, options ...grpc.ServerOption) *fakeNode {
	t.Helper()
	source, err := certs.Open(certs.Files(a.issue(t, "n1", certs.RoleNode, "127.0.0.1")))
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*source.Certificate()}, ClientCAs: source.Roots(), ClientAuth: tls.VerifyClientCertIfGiven}
	return serveFakeNode(t, sockettest.Listen(t), answer, append(options, grpc.Creds(credentials.NewTLS(config)))...)
}

// caller returns who a call says that it is from: the name of the certificate,
// or the token.
func caller(ctx context.Context) string {
	if p, _ := peer.FromContext(ctx); p != nil {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(info.State.PeerCertificates) > 0 {
			return info.State.PeerCertificates[0].Subject.CommonName
		}
	}
	return strings.Join(metadata.ValueFromIncomingContext(ctx, "authorization"), ",")
}

// onlyFor answers one caller, and refuses others.
func onlyFor(name string) answerFunc {
	return func(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		if got := caller(ctx); got != name {
			return nil, registry.AnswerInfo{}, registry.Errorf(registry.CodeUnauthenticated, registry.Fields{}, "called by %q, not %q", got, name)
		}
		return responseTo(request), registry.AnswerInfo{}, nil
	}
}

func TestCertificatesOfClients(t *testing.T) {
	slowtest.Mark(t)
	a := newAuthority(t)
	node := serveTLS(t, a, onlyFor("mail"))
	files := a.issue(t, "mail", certs.RoleApp)
	mustCall(t, mustDial(t, []string{node.addr}, WithTLS(files)), writeCall)

	t.Run("ACAThatChangesCountsForTheNextConnection", func(t *testing.T) {
		good, err := os.ReadFile(files.CA)
		if err != nil {
			t.Fatal(err)
		}
		changing := TLSFiles{CA: filepath.Join(t.TempDir(), "ca.pem")}
		writeFile(t, changing.CA, string(newAuthority(t).Pair().Cert))
		node := serveTLS(t, a, onlyFor(""))
		replaced := false
		c := mustDial(t, []string{node.addr}, WithTLS(changing), onRetry(func() {
			if !replaced {
				writeFile(t, changing.CA, string(good))
				replaced = true
			}
		}))
		mustCall(t, c, writeCall)
		if !replaced {
			t.Error("a node of another CA was called")
		}
	})
	t.Run("FilesThatCannotBeUsedAreNamed", func(t *testing.T) {
		for says, files := range map[string]TLSFiles{"no-such.pem": {CA: "no-such.pem"}, "no CA certificate file is configured": {}} {
			_, err := Dial([]string{node.addr}, WithTLS(files))
			if failed := mustBe(t, err, registry.CodeInvalidArgument); !strings.Contains(failed.Message, says) {
				t.Error(failed)
			}
		}
	})
}

func TestTokens(t *testing.T) {
	a := newAuthority(t)
	ca := TLSFiles{CA: filepath.Join(a.dir, "ca.pem")}
	opener := "" // of the last stream
	node := serveTLS(t, a, onlyFor("Bearer t-1"), grpc.StreamInterceptor(func(_ any, s grpc.ServerStream, _ *grpc.StreamServerInfo, _ grpc.StreamHandler) error {
		opener = caller(s.Context())
		return status.Error(codes.Unimplemented, "")
	}))

	t.Run("GoWithCallsAndStreams", func(t *testing.T) {
		c := mustDial(t, []string{node.addr}, WithTLS(ca), WithToken("t-1"))
		mustCall(t, c, writeCall)
		err := c.SaveBackup(t.Context(), func(registry.BackupPart) error { return nil })
		mustBe(t, err, registry.CodeUnsupported) // a fake node has none
		if opener != "Bearer t-1" {
			t.Errorf("a stream was opened by %q", opener)
		}
	})
	t.Run("AreReadAgainFromTheirFile", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "token")
		writeFile(t, path, "t-0\n")
		c := mustDial(t, []string{node.addr}, WithTLS(ca), WithTokenFile(path))
		mustBe(t, writeCall(t.Context(), c), registry.CodeUnauthenticated)
		later := func() { // as if a second had passed
			c.options.token.mu.Lock()
			defer c.options.token.mu.Unlock()
			c.options.token.looked = c.options.token.looked.Add(-tokenInterval)
		}
		writeFile(t, path, "t-1\n")
		later()
		mustCall(t, c, writeCall)
		writeFile(t, path, "")
		later()
		mustCall(t, c, writeCall) // an empty file is no token
	})
	t.Run("AreNeverSentInTheOpen", func(t *testing.T) {
		plain := newFakeNode(t, ok(registry.AnswerInfo{}))
		_, err := Dial([]string{plain.addr}, WithToken("t-1"))
		if failed := mustBe(t, err, registry.CodeInvalidArgument); !strings.Contains(failed.Message, "token authentication requires TLS") {
			t.Error(failed)
		}
	})
	t.Run("AreOneWord", func(t *testing.T) {
		for _, token := range []string{"", "a b", "a\nb", "é", strings.Repeat("a", maxTokenBytes+1)} {
			_, err := Dial([]string{node.addr}, WithTLS(ca), WithToken(token))
			mustBe(t, err, registry.CodeInvalidArgument)
		}
	})
}

func TestCredentialsFromTheEnvironment(t *testing.T) {
	a := newAuthority(t)
	files := a.issue(t, "mail", certs.RoleApp)
	path := filepath.Join(t.TempDir(), "token")
	writeFile(t, path, "t-2")
	for _, test := range []struct {
		env  []string
		want string
	}{
		{[]string{"HOLDFAST_TLS_CA=" + files.CA, "HOLDFAST_TLS_CERT=" + files.Cert, "HOLDFAST_TLS_KEY=" + files.Key}, "mail"},
		{[]string{"HOLDFAST_TLS_CA=" + files.CA, "HOLDFAST_TOKEN=t-1"}, "Bearer t-1"},
		{[]string{"HOLDFAST_TLS_CA=" + files.CA, "HOLDFAST_TOKEN=t-1", "HOLDFAST_TOKEN_FILE=" + path}, "Bearer t-2"},
	} {
		t.Run(strings.ReplaceAll(test.want, " ", ""), func(t *testing.T) {
			for _, variable := range test.env {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			node := serveTLS(t, a, onlyFor(test.want))
			mustCall(t, mustDial(t, []string{node.addr}, WithEnvironment()), writeCall)
			t.Setenv("HOLDFAST_ADDRS", closedPort(t)+","+node.addr)
			mustCall(t, mustDial(t, nil), writeCall)
		})
	}
	t.Run("NothingIsSet", func(t *testing.T) {
		for _, variable := range os.Environ() {
			if name, value, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "HOLDFAST_T") {
				t.Setenv(name, value) // so that it is set again afterwards
				os.Unsetenv(name)
			}
		}
		mustCall(t, mustDial(t, []string{newFakeNode(t, ok(registry.AnswerInfo{})).addr}, WithEnvironment()), writeCall)
	})
}
