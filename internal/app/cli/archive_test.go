package cli

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

func TestArchiveCommands(t *testing.T) {
	d := newDesk(t)
	d.unattended = true
	url := "sqlite:" + filepath.Join(t.TempDir(), "history.db")
	expect := func(code int, part string, args ...string) {
		t.Helper()
		if got := d.runWith("", args...); got.code != code || !strings.Contains(got.stdout+got.stderr, part) {
			t.Fatalf("%v: %+v, want exit code %d and %q", args, got, code, part)
		}
	}
	expect(exitOK, "no archive is registered", "archive", "status")
	expect(exitError, "--from", "archive", "get", "a")
	expect(exitUsage, "no such file", "archive", "get", "a", "--from", url)
	expect(exitUsage, "a database is required", "archive", "run")
	expect(exitUsage, "at least 1h", "archive", "run", "--to", url, "--keep", "90s")
	expect(exitOK, "No archive is registered", "retention", "set", "--failed", "archived")
	expect(exitOK, "deleted once archived", "retention", "list")
	expect(exitOK, "", "job", "submit", "kind", `{"n":1}`, "--id", "a")
	expect(exitOK, "", "job", "cancel", "a", "--reason", "two\nlines \x1b[31m")

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	archiver := &desk{t: t, Registry: d.Registry, ctx: ctx, env: map[string]string{archiveEnv: url}}
	exited := make(chan outcome, 1)
	go func() { exited <- archiver.runWith("", "archive", "run", "--linger", "0") }()
	nodetest.Eventually(t, "the job is archived and deleted", func() error {
		if d.runWith("", "job", "get", "a").code == exitOK {
			return errors.New("the cluster has it")
		}
		return nil
	})
	stop()
	if (<-exited).code != exitOK {
		t.Error("the archiver did not exit with 0")
	}

	expect(exitError, "holdfast archive get a", "job", "get", "a")
	expect(exitOK, "two lines  [31m", "archive", "get", "a")
	expect(exitOK, `"input":{"n":1}`, "archive", "get", "a", "--output", "json")
	expect(exitError, "no finish of job `a` with revision 1", "archive", "get", "a", "--revision", "1")
	expect(exitOK, `"backlog":0`, "archive", "status", "--output", "json")
	expect(exitOK, "", "job", "submit", "kind", "1", "--id", "b")
	expect(exitOK, "", "job", "cancel", "b")
	d.nowMs++
	expect(exitOK, "has yet to store 1 finished job", "process", "prune", "--older-than", "0s", "--yes")
	expect(exitUsage, "--yes", "archive", "drop")
	expect(exitOK, "now delete nothing", "archive", "drop", "--yes")
	expect(exitOK, "No archive is registered", "retention", "list")
	expect(exitOK, "cancelled", "archive", "get", "a", "--from", url)
	expect(exitError, "--accept-gap", "archive", "run", "--to", url)
}
