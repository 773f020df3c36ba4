package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

func TestTZDataMustBeAZoneinfoDirectory(t *testing.T) {
	dir := t.TempDir()
	resolve := func(dir string) (string, error) {
		settings, _, err := load(t, map[string]string{"HOLDFAST_TZDATA": dir}, "--id", "n1", "--data-dir", "data", "--addr", "127.0.0.1:7501", "--peers", "n1=127.0.0.1:7501")
		if err != nil {
			t.Fatal(err)
		}
		config, err := settings.Resolve()
		return config.TZData, err
	}
	for dir, want := range map[string]string{dir: "+VERSION", filepath.Join(dir, "missing"): "cannot use --tzdata"} {
		if _, err := resolve(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", dir, err, want)
		}
	}
	for name, data := range map[string][]byte{"+VERSION": []byte("2099a"), "Japan": cron.Embedded().Files["Japan"]} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := resolve(dir); got != dir || err != nil {
		t.Errorf("resolved to %q (%v)", got, err)
	}
}
