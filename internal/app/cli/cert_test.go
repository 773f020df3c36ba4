package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// certDir is an empty folder in which commands make certificates.
func certDir(t *testing.T) (dir string, file func(name string) string) {
	dir = filepath.Join(t.TempDir(), "certs")
	return dir, func(name string) string { return filepath.Join(dir, name) }
}

func TestCertIssue(t *testing.T) {
	d := newDesk(t)
	dir, file := certDir(t)
	if got := d.run("cert", "issue", "--dir", dir, "--node", "n1=h"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "cert init") {
		t.Errorf("without a CA: exit code %d, %s", got.code, got.stderr)
	}
	d.must("cert", "init", "--dir", dir, "--nodes", "n1=10.0.0.1")
	show := func(name string) shownCert {
		t.Helper()
		return decode[[]shownCert](t, d.must("cert", "show", file(name), "--output", "json"))[0]
	}
	issue := func(args string) outcome {
		t.Helper()
		command := strings.Fields("cert issue " + args)
		if !strings.Contains(args, "--dir") {
			command = append(command, "--dir", dir)
		}
		return d.run(command...)
	}

	if got := issue("--client mail --role app --days 30"); got.code != cmdline.ExitOK || !strings.Contains(got.stdout, "mail-key.pem") {
		t.Fatalf("exit code %d, %s%s", got.code, got.stdout, got.stderr)
	}
	mail, n1 := show("mail.pem"), show("n1.pem")
	if mail.Role != "app" || len(mail.Hosts) > 0 || n1.ExpiresAtMs-mail.ExpiresAtMs < 330*24*3600*1000 {
		t.Errorf("%+v", mail)
	}
	before, err := os.ReadFile(file("n1-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	if got := issue("--node n1=10.0.0.1"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "--renew") {
		t.Errorf("over another: exit code %d, %s", got.code, got.stderr)
	}
	if got := issue("--node n1 --renew --days 400"); got.code != cmdline.ExitOK {
		t.Errorf("exit code %d, %s", got.code, got.stderr)
	}
	if after, err := os.ReadFile(file("n1-key.pem")); err != nil || string(after) == string(before) {
		t.Errorf("the key stayed: %v", err)
	}
	if renewed := show("n1.pem"); !slices.Equal(renewed.Hosts, n1.Hosts) || renewed.ExpiresAtMs <= n1.ExpiresAtMs {
		t.Errorf("renewed to %+v", renewed)
	}
	for args, says := range map[string]string{
		"--client n1 --role app --renew":      "another identity",
		"--client mail --role app":            "--renew",
		"--client new --role app --renew":     syscall.ENOENT.Error(),
		"--client mail --role node":           "--role",
		"--client ca --role app --renew":      "cannot be used as a certificate name",
		"--client ca-key --role app":          "cannot be used as a certificate name",
		"--client ../x --role app":            "cannot be used as a certificate name",
		"--client c --role app --dir=~/certs": "use the full path",
		"--node n9":                           "id=host",
		"--node n9=a --node n8=b":             "2 nodes",
		"--node n9=a --client c":              "mutually exclusive",
		"--node n9=a --role app":              "mutually exclusive",
		"--client c --role app --days 0":      "--days",
		"--client c --role app --days 99999":  "--days",
	} {
		if got := issue(args); got.code == cmdline.ExitOK || !strings.Contains(got.stderr, says) {
			t.Errorf("%s: exit code %d, %s, want %q", args, got.code, got.stderr, says)
		}
	}
	if _, err := certs.OpenAuthority(file("ca.pem"), file("ca-key.pem")); err != nil {
		t.Error(err)
	}
}

func TestServe_TLSFlags(t *testing.T) {
	d := newDesk(t)
	dir, file := certDir(t)
	d.must("cert", "init", "--dir", dir, "--nodes", "n1=10.0.0.1,n2=10.0.0.2")
	d.env = serveEnv()
	d.env["HOLDFAST_ADDR"], d.env["HOLDFAST_HTTP_ADDR"] = "0.0.0.0:7501", "0.0.0.0:8501"
	d.env["HOLDFAST_TLS_CA"], d.env["HOLDFAST_TLS_CERT"] = file("ca.pem"), file("n1.pem")
	config := writeConfig(t, "tls-key: "+file("n1-key.pem")+"\n")
	if got := served(t, d, "--config", config).TLS; got != (certs.Files{CA: file("ca.pem"), Cert: file("n1.pem"), Key: file("n1-key.pem")}) {
		t.Errorf("the node has %+v", got)
	}
	authority, err := certs.OpenAuthority(file("ca.pem"), file("ca-key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	ended, err := authority.Issue(certs.Subject{Name: "n1", Role: certs.RoleNode}, nil, -time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if err := ended.Create(file("ended.pem"), file("ended-key.pem")); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		args, says string
		code       int
	}{
		{"", "HOLDFAST_TLS_CA: --tls-ca, --tls-cert and --tls-key must be set together", cmdline.ExitUsage},
		{"--tls-cert " + file("n2.pem") + " --tls-key " + file("n2-key.pem"), `is for "n2" with the role node`, cmdline.ExitUsage},
		{"--tls-cert " + file("operator.pem") + " --tls-key " + file("operator-key.pem"), "the role operator", cmdline.ExitUsage},
		// These pass: the files are being replaced, are mounted late, or the clock is not set yet.
		{"--tls-key " + file("n2-key.pem"), "is not the key of", cmdline.ExitError},
		{"--tls-key " + file("not-there.pem"), "not-there.pem", cmdline.ExitError},
		{"--tls-cert " + file("ended.pem") + " --tls-key " + file("ended-key.pem"), "set the clock", cmdline.ExitError},
	} {
		if got := d.run(append([]string{"serve"}, strings.Fields(test.args)...)...); got.code != test.code || !strings.Contains(got.stderr, test.says) {
			t.Errorf("%s: exit code %d, %s, want %d and %q", test.args, got.code, got.stderr, test.code, test.says)
		}
	}
}

func TestServe_NamesVariablesThatOverrideTheFile(t *testing.T) {
	dir, file := certDir(t)
	newDesk(t).must("cert", "init", "--dir", dir, "--nodes", "n1=127.0.0.1")
	config := writeConfig(t, complete+"tls-ca: "+file("ca.pem")+"\ntls-cert: "+file("n1.pem")+"\ntls-key: "+file("n1-key.pem")+"\n")
	for variables, environment := range map[string]map[string]string{
		"HOLDFAST_TLS_CERT HOLDFAST_TLS_KEY": {
			"HOLDFAST_TLS_CA": file("ca.pem"), "HOLDFAST_TLS_CERT": file("operator.pem"), "HOLDFAST_TLS_KEY": file("operator-key.pem"),
		},
		// Here the error is about the key, which comes from the file.
		"HOLDFAST_TLS_CERT": {"HOLDFAST_TLS_CERT": file("operator.pem")},
	} {
		d := newDesk(t)
		d.env = environment
		got := d.run("serve", "--config", config)
		if !strings.Contains(got.stderr, "overrides "+config) || !strings.Contains(got.stderr, "`unset "+variables+"`") || strings.Contains(got.stderr, "renew") {
			t.Errorf("with %s: got %s", variables, got.stderr)
		}
		for variable := range strings.FieldsSeq(variables) {
			delete(d.env, variable)
		}
		if got := served(t, d, "--config", config).TLS.Cert; got != file("n1.pem") {
			t.Errorf("without %s: the node has the certificate %s", variables, got)
		}
	}
}

// TestCredentials_IdentifyCaller calls a server over TLS, as real commands do.
func TestCredentials_IdentifyCaller(t *testing.T) {
	d := newDesk(t)
	dir, file := certDir(t)
	d.must("cert", "init", "--dir", dir, "--nodes", "n1=localhost")
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("t-1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node, err := certs.Open(certs.Files{CA: file("ca.pem"), Cert: file("n1.pem"), Key: file("n1-key.pem")})
	if err != nil {
		t.Fatal(err)
	}
	callers := make(chan string, 1)
	server := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(&tls.Config{
			MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*node.Certificate()}, ClientCAs: node.Roots(), ClientAuth: tls.VerifyClientCertIfGiven,
		})),
		grpc.UnaryInterceptor(func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
			who := metadata.ValueFromIncomingContext(ctx, "authorization")
			if p, _ := peer.FromContext(ctx); len(p.AuthInfo.(credentials.TLSInfo).State.PeerCertificates) > 0 {
				who = append(who, p.AuthInfo.(credentials.TLSInfo).State.PeerCertificates[0].Subject.CommonName)
			}
			callers <- strings.Join(who, ",")
			return &pb.ClusterStatusResponse{}, nil
		}))
	pb.RegisterAdminServer(server, pb.UnimplementedAdminServer{})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	defer server.Stop()

	_, port, _ := net.SplitHostPort(listener.Addr().String())
	t.Setenv("HOLDFAST_ADDRS", "localhost:"+port)
	t.Setenv("HOLDFAST_TLS_CA", file("ca.pem"))
	for _, test := range []struct {
		args  string
		token string
		want  string
	}{
		{"--tls-cert " + file("operator.pem") + " --tls-key " + file("operator-key.pem"), "", "operator"},
		{"--token-file " + token, "", "Bearer t-1"},
		{"", "t-2", "Bearer t-2"},
		{"--token-file " + token, "t-2", "Bearer t-1"},
	} {
		t.Setenv("HOLDFAST_TOKEN", test.token)
		var stdout, stderr bytes.Buffer
		code := run(t.Context(), append([]string{"cluster", "status"}, strings.Fields(test.args)...), strings.NewReader(""), &stdout, &stderr)
		if code != cmdline.ExitOK {
			t.Fatalf("%s: exit code %d, %s", test.args, code, &stderr)
		}
		if got := <-callers; got != test.want {
			t.Errorf("%s with the token %q: called by %q, not %q", test.args, test.token, got, test.want)
		}
	}
}
