package cli

import (
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/issuertest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// manualsIssuers writes the manual's oidc.yaml for an issuer, and returns its path.
func manualsIssuers(t *testing.T, issuer *issuertest.Issuer) string {
	page, err := os.ReadFile("../../../docs/operations/sign-in.md")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	path, caPath := filepath.Join(dir, "oidc.yaml"), filepath.Join(dir, "ca.pem")
	text := regexp.MustCompile("(?s)# oidc.yaml.*?\n```").FindString(string(page))
	text = strings.Replace(strings.TrimSuffix(text, "```"), "https://login.example.com", issuer.URL+"\n    ca-file: "+caPath, 1)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})
	if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.WriteFile(caPath, ca, 0o600)); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestPerson(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	paralleltest.Await(t)
	issuer := issuertest.Start(t)
	s := newSite(t, 1, func(o *localcluster.Options) {
		o.TLS = true
		o.Args = append(o.Args, "--oidc-config", manualsIssuers(t, issuer))
	})
	certificate, err := s.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	s.check(err)
	operator := []string{"HOLDFAST_TLS_CA=" + certificate.CA, "HOLDFAST_TLS_CERT=" + certificate.Cert, "HOLDFAST_TLS_KEY=" + certificate.Key}
	signedIn := func(issued time.Time) []string {
		idToken := issuer.Sign(issuertest.Claims{"email": "ann@example.com", "email_verified": true, "groups": "/finance", "iat": issued.Unix()})
		return []string{"HOLDFAST_TLS_CA=" + certificate.CA, "HOLDFAST_TOKEN=" + idToken}
	}
	try := func(env []string, command string, code int, text string) error {
		s.env = env
		if got := s.run(strings.Fields(command + " --output text")...); got.code != code || !strings.Contains(got.stdout+got.stderr, text) {
			return fmt.Errorf("%s: %+v, want %d and %q", command, got, code, text)
		}
		return nil
	}
	const name = " oidc/corp/ann@example.com"
	ann := signedIn(time.Now())
	s.check(try(ann, "job questions", 0, ""))
	s.check(try(ann, "job list", 1, "ann@example.com has the role approver"))
	s.check(try(operator, "token list", 0, name))

	// A restore lists the tokens that an operator must create again.
	backup := filepath.Join(t.TempDir(), "state.hfs")
	s.must("backup", "save", backup)
	if out := s.must("recover", "--data-dir", t.TempDir(), "--peers", "n1=127.0.0.1:1", "--from-backup", backup, "--yes", "--force"); strings.Contains(out, "ann@") {
		t.Errorf("recover prints %s", out)
	}

	s.check(try(operator, "person block ann@example.com", 1, "write oidc/ALIAS/NAME"))
	s.check(try(operator, "person revoke oidc/corp/Ann@example.com", 0, "check the spelling"))
	s.check(try(operator, "person unblock"+name, 0, "was not blocked"))
	for command, want := range map[string]string{"block oidc/corp/Bob": "check the spelling", "revoke oidc/corp/Bob": "check the spelling", "unblock" + name: "was not blocked"} {
		if out := s.must(strings.Fields("person " + command + " --output json")...); !strings.Contains(out, `"warning"`) || !strings.Contains(out, want) {
			t.Errorf("person %s prints %s", command, out)
		}
	}
	s.check(try(operator, "person block"+name, 0, "blocked"+name+"\n"))
	s.check(try(operator, "person list", 0, "blocked"))
	s.check(try(ann, "job questions", 1, "is blocked"))
	s.check(try(operator, "person unblock"+name, 0, "unblocked"))
	s.check(try(ann, "job questions", 1, "was revoked: sign in again"))
	s.check(try(signedIn(time.Now().Add(2*time.Second)), "job questions", 0, ""))
	s.env = operator
	if out := s.must(strings.Fields("person block --output json" + name)...); strings.Contains(out, "warning") {
		t.Errorf("blocking a person who is signed in prints %s", out)
	}
}
