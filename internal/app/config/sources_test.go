package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/certs"
)

func load(t *testing.T, env map[string]string, args ...string) (*Settings, Sources, error) {
	t.Helper()
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	settings, sources := Bind(flags, &certs.Files{}), Sources{}
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	lookupEnv := func(name string) (string, bool) { return env[name], env[name] != "" }
	return settings, sources, sources.Load(flags, lookupEnv, func(_ *pflag.Flag, _ string, err error) error { return err })
}

func TestPrecedence(t *testing.T) {
	path := filepath.Join(t.TempDir(), "holdfast.yaml")
	const file = "id: n1\naddr: 127.0.0.1:7501\npeers: {n1: 127.0.0.1:7501}\ndata-dir: file\nelection-timeout: 7s\nappend-limit: 7s\n"
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"HOLDFAST_CONFIG": path, "HOLDFAST_DATA_DIR": "env", "HOLDFAST_ELECTION_TIMEOUT": "8s"}
	settings, sources, err := load(t, env, "--data-dir", "flag")
	if err != nil {
		t.Fatal(err)
	}
	got, err := settings.Resolve()
	if err != nil || got.DataDir != "flag" || got.Timing.Election != 8*time.Second || got.Limits.Append != 7*time.Second {
		t.Errorf("resolved to %+v, %v", got, err)
	}
	for flag, want := range map[string]string{
		"--data-dir":         "bad",
		"--election-timeout": "HOLDFAST_ELECTION_TIMEOUT: bad",
		"--append-limit":     path + ":6: key append-limit: bad",
	} {
		if got := sources.Locate(Invalid(flag, "bad").Err).Message; got != want {
			t.Errorf("an error about %s reads %q, want %q", flag, got, want)
		}
	}
}

func TestOnlyAnUnreadableFileIsTransient(t *testing.T) {
	var failure *Error
	if _, _, err := load(t, nil, "--config", filepath.Join(t.TempDir(), "missing.yaml")); !errors.As(err, &failure) || !failure.Transient {
		t.Errorf("a missing file: %#v", err)
	}
	_, _, err := load(t, map[string]string{"HOLDFAST_JOIN": "perhaps"})
	if !errors.As(err, &failure) || failure.Transient || !strings.Contains(err.Error(), "HOLDFAST_JOIN") {
		t.Errorf("a malformed variable: %#v", err)
	}
}
