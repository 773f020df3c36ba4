package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/valuestore"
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

func TestValueStoreCopyIsSafeToRepeat(t *testing.T) {
	d, from, to := newDesk(t), t.TempDir(), filepath.Join(t.TempDir(), "new")
	expect := func(code int, want copyReport, flags ...string) {
		t.Helper()
		got := d.run(append([]string{"value-store", "copy", from, to, "--output", "json"}, flags...)...)
		if got.code != code || !reflect.DeepEqual(decode[copyReport](t, got.stdout), want) {
			t.Errorf("got %+v, want exit code %d and %+v", got, code, want)
		}
	}
	writeFiles(t, from, map[string]string{someCluster + "a": "111", someCluster + "b": "22", "log/secret": "x"})
	expect(exitOK, copyReport{Copied: 2, Bytes: 5})
	writeFiles(t, from, map[string]string{someCluster + "c": "3"})
	expect(exitOK, copyReport{Copied: 1, Bytes: 1, Present: 2})

	writeFiles(t, from, map[string]string{someCluster + "a": "rot", someCluster + "b": "2"})
	expect(exitError, copyReport{Present: 2, Different: []string{someCluster + "b"}})
	expect(exitError, copyReport{Present: 1, Different: []string{someCluster + "a", someCluster + "b"}}, "--verify")
	if kept, _ := os.ReadFile(filepath.Join(to, someCluster+"a")); string(kept) != "111" {
		t.Errorf("the good copy became %q", kept)
	}
}

func TestValueStoreCopyRejectsMistakes(t *testing.T) {
	d := newDesk(t)
	t.Chdir(t.TempDir())
	writeFiles(t, "data", map[string]string{"log/1": "x", "values/" + someCluster + "a": "1"})
	for _, test := range []struct {
		args, says string
		code       int
	}{
		{"data/values", "needs a source and a destination", exitUsage},
		{"data/values ./data/values/", "the same store", exitUsage},
		{"data/values data/log/1", "not a directory", exitUsage},
		{"data/values ${BACKUP}/values", "${BACKUP}", exitUsage},
		{"data/values ftp://127.0.0.1/values", "unsupported URL", exitUsage},
		{"missing to", "missing", exitError},
		{"data to", "DATA-DIR/values", exitError},
	} {
		if got := d.run(strings.Fields("value-store copy " + test.args)...); got.code != test.code || !strings.Contains(got.stderr, test.says) {
			t.Errorf("%s: %+v", test.args, got)
		}
	}
}

// corruptingStore stores other bytes than it is given.
type corruptingStore struct{ valuestore.Store }

func (s corruptingStore) Put(ctx context.Context, key string, size int64, r io.Reader) error {
	if _, err := io.Copy(io.Discard, r); err != nil {
		return err
	}
	return s.Store.Put(ctx, key, size, strings.NewReader(strings.Repeat("?", int(size))))
}

func TestACopyThatReadsBackDifferentlyIsRemoved(t *testing.T) {
	from, _ := valuestore.Open(t.TempDir())
	to, _ := valuestore.Open(t.TempDir())
	writeFiles(t, from.String(), map[string]string{someCluster + "a": "111"})
	err := (&storeCopy{from: from, to: corruptingStore{to}}).copy(t.Context(), someCluster+"a", 3)
	if left, _ := objectSizes(t.Context(), to); err == nil || len(left) > 0 {
		t.Errorf("error %v, and the destination has %v", err, left)
	}
}
