package cli

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

const someCluster = "0123456789abcdef0123456789abcdef/"

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestValueStoreCopy_IsSafeToRepeat(t *testing.T) {
	d, from, to := newDesk(t), t.TempDir(), filepath.Join(t.TempDir(), "new")
	expect := func(code int, want copyReport, flags ...string) {
		t.Helper()
		got := d.run(append([]string{"value-store", "copy", from, to, "--output", "json"}, flags...)...)
		if got.code != code || !reflect.DeepEqual(decode[copyReport](t, got.stdout), want) {
			t.Errorf("got %+v, want exit code %d and %+v", got, code, want)
		}
	}
	writeFiles(t, from, map[string]string{someCluster + "a": "111", someCluster + "b": "22", "log/secret": "x"})
	expect(cmdline.ExitOK, copyReport{Copied: 2, Bytes: 5})
	writeFiles(t, from, map[string]string{someCluster + "c": "3"})
	expect(cmdline.ExitOK, copyReport{Copied: 1, Bytes: 1, Present: 2})

	writeFiles(t, from, map[string]string{someCluster + "a": "rot", someCluster + "b": "2"})
	expect(cmdline.ExitError, copyReport{Present: 2, Different: []string{someCluster + "b"}})
	expect(cmdline.ExitError, copyReport{Present: 1, Different: []string{someCluster + "a", someCluster + "b"}}, "--verify")
	if kept, _ := os.ReadFile(filepath.Join(to, someCluster+"a")); string(kept) != "111" {
		t.Errorf("the good copy became %q", kept)
	}
}

func TestValueStoreCopy_RejectsMistakes(t *testing.T) {
	d := newDesk(t)
	t.Chdir(t.TempDir())
	writeFiles(t, "data", map[string]string{"log/1": "x", "values/" + someCluster + "a": "1"})
	if err := os.Mkdir("empty", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		args, says string
		code       int
	}{
		{"data/values", "needs a source and a destination", cmdline.ExitUsage},
		{"data/values ./data/values/", "the same store", cmdline.ExitUsage},
		{"data/values data/log/1", "not a directory", cmdline.ExitUsage},
		{"data/values ${BACKUP}/values", "${BACKUP}", cmdline.ExitUsage},
		{"data/values ftp://127.0.0.1/values", "unsupported URL", cmdline.ExitUsage},
		{"missing to", "missing", cmdline.ExitError},
		{"empty to", "has no values", cmdline.ExitOK},
		{"data to", "DATA-DIR/values", cmdline.ExitError},
	} {
		if got := d.run(strings.Fields("value-store copy " + test.args)...); got.code != test.code || !strings.Contains(got.stderr, test.says) {
			t.Errorf("%s: %+v", test.args, got)
		}
	}
}
