package cli

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// unpack returns the files of an archive, those that are packed unpacked too.
func unpack(t *testing.T, path string) map[string]string {
	t.Helper()
	packed, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	plain := func(data []byte) []byte {
		in, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			return data
		}
		out, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	files := make(map[string]string)
	for archive := tar.NewReader(bytes.NewReader(plain(packed))); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(archive)
		if err != nil {
			t.Fatal(err)
		}
		files[strings.TrimPrefix(header.Name, "holdfast-debug/")] = string(plain(data))
	}
}

// TestDebug_BundleHasNoSecrets makes a cluster log all that it can while there are
// secrets about.
func TestDebug_BundleHasNoSecrets(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 3, func(o *localcluster.Options) { o.TLS = true })
	operator, err := s.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	s.check(err)
	s.env = []string{"HOLDFAST_TLS_CA=" + operator.CA, "HOLDFAST_TLS_CERT=" + operator.Cert, "HOLDFAST_TLS_KEY=" + operator.Key}
	s.must("cluster", "log-level", "debug", "--for", "1h")

	const payload = "Dear Ann, the password is swordfish"
	s.must("process", "register", "--id", "letter", "--disposition", "rerunnable", "--input", `{"type":"external","metadata":"`+payload+`"}`)
	_, lease, err := s.claim("letter", "worker", "--ttl", "30s")
	s.check(err)
	token := decode[struct{ Secret string }](t, s.must("token", "create", "--name", "mailer", "--role", "observer")).Secret
	asOperator := s.env
	s.env = []string{"HOLDFAST_TLS_CA=" + operator.CA, "HOLDFAST_TOKEN=" + token}
	s.must("process", "get", "letter")
	file := filepath.Join(t.TempDir(), "debug.tar.gz")
	if got := s.run("debug", file, "--cpu", "50ms"); got.code != cmdline.ExitOK || !strings.Contains(got.stdout, "PermissionDenied") && !strings.Contains(got.stdout, "may not call") {
		t.Errorf("an observer got %d, %s%s", got.code, got.stdout, got.stderr)
	}
	s.env = asOperator
	s.check(s.cluster.Node(2).Kill())

	report := decode[debugReport](t, s.must("debug", file, "--cpu", "50ms"))
	files := unpack(t, file)
	if len(files) != len(report.Files) {
		t.Errorf("%d files are packed, and told are %+v", len(files), report.Files)
	}
	for _, id := range []string{s.cluster.Node(0).ID, s.cluster.Node(1).ID} {
		for _, f := range registry.DiagnosticFiles {
			if files[id+"/"+f.Name] == "" {
				t.Errorf("%s of %s is missing", f.Name, id)
			}
		}
	}
	first := s.cluster.Node(0).ID
	for name, part := range map[string]string{
		"status.json":                            "failure_tolerance",
		first + "/log.txt":                       "level=DEBUG",
		first + "/metrics.txt":                   "holdfast_raft_term",
		first + "/config.json":                   "heartbeat-timeout",
		first + "/build.txt":                     "github.com/hashicorp/raft",
		first + "/goroutines.txt":                "goroutine profile",
		s.cluster.Node(2).ID + "/node.error.txt": "",
	} {
		if text, ok := files[name]; !ok || !strings.Contains(text, part) {
			t.Errorf("%s does not tell %q: %.300s", name, part, text)
		}
	}
	secrets := map[string]string{"a payload": "swordfish", "a lease token": lease.LeaseToken, "a token": token[len(token)-20:], "a key": "PRIVATE KEY"}
	for i := range 2 {
		key, err := os.ReadFile(filepath.Join(filepath.Dir(operator.Key), s.cluster.Node(i).ID+"-key.pem"))
		s.check(err)
		secrets["the key of "+s.cluster.Node(i).ID] = strings.Split(string(key), "\n")[1]
	}
	for name, text := range files {
		for what, secret := range secrets {
			if secret == "" || strings.Contains(text, secret) {
				t.Errorf("%s has %s", name, what)
			}
		}
	}
}
