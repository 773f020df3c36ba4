//go:build unix

package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

func TestCertInit(t *testing.T) {
	d := newDesk(t)
	dir, file := certDir(t)
	initialize := []string{"cert", "init", "--dir", dir, "--output", "json", "--nodes"}
	made := decode[[]certFile](t, d.must(append(initialize, "n1=127.0.0.5:7400,n2=10.0.0.2,n2=two.example")...))
	names := []string{"ca.pem", "ca-key.pem", "n1.pem", "n1-key.pem", "n2.pem", "n2-key.pem", "operator.pem", "operator-key.pem"}
	for i, name := range names {
		if i >= len(made) || made[i].File != file(name) || !made[i].Made {
			t.Fatalf("made %+v, not %v", made, names)
		}
		info, err := os.Stat(file(name))
		if err != nil || strings.HasSuffix(name, "-key.pem") && info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	for _, name := range []string{"n1", "n2", "operator"} {
		if _, err := certs.Open(certs.Files{CA: file("ca.pem"), Cert: file(name + ".pem"), Key: file(name + "-key.pem")}); err != nil {
			t.Error(err)
		}
	}

	shown := decode[[]shownCert](t, d.must("cert", "show", "--output", "json", file("ca.pem"), file("n1.pem"), file("n1-key.pem"), file("n2.pem"), file("operator.pem")))
	want := []shownCert{
		{Name: shown[0].Name, Role: "ca"}, {Name: "n1", Role: "node", Hosts: []string{"localhost", "127.0.0.1", "::1", "127.0.0.5"}},
		{Name: "n2", Role: "node", Hosts: []string{"two.example", "10.0.0.2"}}, {Name: "operator", Role: "operator"},
	}
	for i, w := range want {
		if got := shown[i]; got.Name != w.Name || got.Role != w.Role || !slices.Equal(got.Hosts, w.Hosts) || got.ExpiresAtMs == 0 {
			t.Errorf("it shows %+v, not %+v", got, w)
		}
	}

	t.Run("repeated it adds what is missing", func(t *testing.T) {
		before, err := os.ReadFile(file("n1.pem"))
		if err != nil {
			t.Fatal(err)
		}
		again := decode[[]certFile](t, d.must(append(initialize, "n1=localhost,n3=10.0.0.3")...))
		var added []string
		for _, f := range again {
			if f.Made {
				added = append(added, filepath.Base(f.File))
			}
		}
		if after, err := os.ReadFile(file("n1.pem")); !slices.Equal(added, []string{"n3.pem", "n3-key.pem"}) || string(after) != string(before) {
			t.Errorf("it made %v; n1.pem: %v", added, err)
		}
	})
	t.Run("what is there must fit", func(t *testing.T) {
		for nodes, says := range map[string]string{"n1=10.0.0.9": "not valid for 10.0.0.9", "operator=10.0.0.9": "another identity"} {
			if got := d.run(append(initialize, nodes)...); got.code != cmdline.ExitError || !strings.Contains(got.stderr, says) {
				t.Errorf("%s: exit code %d, %s", nodes, got.code, got.stderr)
			}
		}
		if err := os.Remove(file("ca-key.pem")); err != nil {
			t.Fatal(err)
		}
		if got := d.run(append(initialize, "n4=h")...); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "without "+file("ca-key.pem")) {
			t.Errorf("without the key of the CA: exit code %d, %s", got.code, got.stderr)
		}
	})
}
