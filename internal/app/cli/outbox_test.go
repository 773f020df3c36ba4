package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestOutboxCommands(t *testing.T) {
	d := newDesk(t)
	d.unattended = true
	missing := "sqlite:" + filepath.Join(t.TempDir(), "app.db")
	expect := func(code int, part string, args ...string) {
		t.Helper()
		if got := d.runWith("", args...); got.code != code || !strings.Contains(got.stdout+got.stderr, part) {
			t.Errorf("%v: %+v, want exit code %d and %q", args, got, code, part)
		}
	}
	expect(cmdline.ExitUsage, "a database is required", "outbox", "run")
	expect(cmdline.ExitUsage, "--name", "outbox", "run", "--from", missing, "--name", "a b")
	expect(cmdline.ExitUsage, "at least 1m", "outbox", "run", "--from", missing, "--step-grace", "72ms")
	expect(cmdline.ExitError, "does not exist", "outbox", "run", "--from", missing)
	expect(cmdline.ExitOK, "CREATE TRIGGER", "outbox", "schema", "postgres")
	expect(cmdline.ExitOK, `{"sql":`, "outbox", "schema", "sqlite", "--output", "json")
	expect(cmdline.ExitUsage, "postgres or sqlite", "outbox", "schema", "mysql")
	expect(cmdline.ExitOK, "no outboxes", "outbox", "status")
	expect(cmdline.ExitOK, "[]", "outbox", "status", "--output", "json")

	lease, err := d.AcquireOutbox(t.Context(), registry.OutboxClaim{Name: "shop", DatabaseID: "d", Description: "sqlite:/app.db", Holder: "relay-1", TTLMs: 1000})
	if err != nil {
		t.Fatal(err)
	}
	_, err = d.DeliverOutbox(t.Context(), registry.OutboxDelivery{
		Name: "shop", FencingToken: lease.FencingToken, Sequence: 1, TTLMs: 1000,
		Rows:    []registry.OutboxRow{{ID: "1", JobID: "unknown", Signal: "paid", Value: registry.JSON("1")}},
		Backlog: registry.OutboxBacklog{Rows: 5, Delayed: 4, Rejected: 1, LagMs: 2000, Problem: "disk\nfull"},
	})
	if err != nil {
		t.Fatal(err)
	}
	d.shows(t, "outbox status", `relay relay-1 last error disk full accepted 0 rows waiting 5 rows, 4 delayed by a quota lag 2s rejected 1 row: `)
	expect(cmdline.ExitUsage, "--yes", "outbox", "drop", "shop")
	expect(cmdline.ExitBusy, "stop all its relays", "outbox", "drop", "shop", "--yes")
	d.nowMs += 5000
	expect(cmdline.ExitOK, "reported 5s ago", "outbox", "status")
	expect(cmdline.ExitError, "1 unconfirmed receipt", "outbox", "drop", "shop", "--yes")
	expect(cmdline.ExitOK, "dropped outbox shop", "outbox", "drop", "shop", "--yes", "--force")
	expect(cmdline.ExitOK, "there is no outbox shop", "outbox", "drop", "shop", "--yes")
}
