package cli

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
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
	expect(cmdline.ExitOK, "no archive is registered", "archive", "status")
	expect(cmdline.ExitError, "--from", "archive", "get", "a")
	expect(cmdline.ExitUsage, syscall.ENOENT.Error(), "archive", "get", "a", "--from", url)
	expect(cmdline.ExitUsage, "a database is required", "archive", "run")
	expect(cmdline.ExitUsage, "at least 1h", "archive", "run", "--to", url, "--keep", "90s")
	expect(cmdline.ExitOK, "No archive is registered", "retention", "set", "--failed", "archived")
	expect(cmdline.ExitOK, "deleted once archived", "retention", "list")
	expect(cmdline.ExitOK, "", "job", "submit", "kind", `{"n":1}`, "--id", "a", "--budget", "tokens=9")
	lease := d.claim("a", "w")
	d.settle(lease, resultUsing("plan", 0, 5))
	expect(cmdline.ExitOK, "", "lease", "release", "a", "--force")
	expect(cmdline.ExitOK, "", "job", "cancel", "a", "--reason", "two\nlines \x1b[31m")

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	archiver := &desk{t: t, Registry: d.Registry, ctx: ctx, env: map[string]string{"HOLDFAST_ARCHIVE_URL": url}}
	exited := make(chan outcome, 1)
	go func() { exited <- archiver.runWith("", "archive", "run", "--linger", "0") }()
	nodetest.Eventually(t, "the job is archived and deleted", func() error {
		if d.runWith("", "job", "get", "a").code == cmdline.ExitOK {
			return errors.New("the cluster has it")
		}
		return nil
	})
	stop()
	if (<-exited).code != cmdline.ExitOK {
		t.Error("the archiver did not exit with 0")
	}

	expect(cmdline.ExitError, "holdfast archive get a", "job", "get", "a")
	expect(cmdline.ExitOK, "two lines  [31m", "archive", "get", "a")
	d.shows(t, "archive get a", `usage tokens=5 initial budget tokens=9 .* result plan 1; \{"usage":\{"tokens":5\}\} `)
	expect(cmdline.ExitOK, `"input":{"n":1}`, "archive", "get", "a", "--output", "json")
	expect(cmdline.ExitError, "no finish of job `a` with revision 1", "archive", "get", "a", "--revision", "1")
	expect(cmdline.ExitOK, `"backlog":0`, "archive", "status", "--output", "json")
	expect(cmdline.ExitOK, "", "job", "submit", "kind", "1", "--id", "b")
	expect(cmdline.ExitOK, "", "job", "cancel", "b")
	d.nowMs++
	expect(cmdline.ExitOK, "has yet to store 1 finished job", "process", "prune", "--older-than", "0s", "--yes")
	expect(cmdline.ExitUsage, "--yes", "archive", "drop")
	expect(cmdline.ExitOK, "now delete nothing", "archive", "drop", "--yes")
	expect(cmdline.ExitOK, "No archive is registered", "retention", "list")
	expect(cmdline.ExitOK, "cancelled", "archive", "get", "a", "--from", url)
	expect(cmdline.ExitError, "--accept-gap", "archive", "run", "--to", url)
}

func TestArchiveHint_JobNotFound(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	s := newSite(t, 1)
	expectHint := func(command, hint string) {
		t.Helper()
		got := s.run(strings.Fields(command + " --output text")...)
		if got.code != cmdline.ExitError || !strings.Contains(got.stderr, hint) {
			t.Errorf("%s: %+v, want exit code 1 and %q", command, got, hint)
		}
	}
	expectHint("job await gone", "job list --status any")

	s.check(s.client.RegisterArchive(t.Context(), "a", ""))
	for _, command := range []string{
		"job get gone", "job await gone", "job logs gone", "job logs gone --follow", "job history gone", "job tree gone",
		"job value gone result", "job value gone 1", "job signal gone go", "job cancel gone", "job retry gone",
		"job continue gone", "job restart gone", "process await gone", "event list gone", "event watch gone",
	} {
		expectHint(command, " archive get gone\n")
	}

	s.must("job", "submit", "kind", "--id", "first", "--unique", "key")
	s.must("job", "submit", "kind", "--id", "merged", "--unique", "key")
	expectHint("job get merged", "job list --status any")
}

// deletingServer deletes every job before a caller can await it.
type deletingServer struct{ remote.Server }

func (deletingServer) AwaitTerminal(_ context.Context, id string) (registry.ProcessAwaitOutput, error) {
	return registry.ProcessAwaitOutput{}, registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: id}, "unknown process")
}

func TestArchiveHint_JobDeletedAfterSubmit(t *testing.T) {
	d := newDesk(t)
	d.server = deletingServer{d}
	if err := d.RegisterArchive(t.Context(), "a", ""); err != nil {
		t.Fatal(err)
	}
	got := d.runWith("", "job", "submit", "kind", "--id", "j", "--wait")
	if !strings.Contains(got.stderr, "was submitted") || !strings.Contains(got.stderr, "holdfast archive get j") {
		t.Errorf("got %+v, want the submission and the archive to be mentioned", got)
	}
}
