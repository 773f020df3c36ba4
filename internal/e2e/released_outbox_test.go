//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"io/fs"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/work"
)

// shop is the application in testdata/outbox with its database.
type shop struct {
	program, dialect string
	// driver and source are the arguments of [sql.Open], and url is that of the relay.
	driver, source, url string
	db                  *sql.DB
}

func sqliteShop(t *testing.T, program, dir string) shop {
	file := filepath.Join(dir, shopFile)
	s := shop{program: program, dialect: "sqlite", driver: "sqlite", source: file + "?_pragma=busy_timeout(10000)", url: "sqlite:" + file}
	s.open(t)
	return s
}

func postgresShop(t *testing.T, program, url string) shop {
	s := shop{program: program, dialect: "postgres", driver: "pgx", source: url, url: url}
	s.open(t)
	return s
}

func (s *shop) open(t *testing.T) {
	var err error
	s.db, err = sql.Open(s.driver, s.source)
	noError(t, err)
	t.Cleanup(func() { s.db.Close() })
}

func (s *shop) exec(t *testing.T, statements string) {
	t.Helper()
	_, err := s.db.Exec(statements)
	noError(t, err)
}

// write lets the application add a submit or a signal to its outbox.
func (s *shop) write(t *testing.T, verb string, args ...string) {
	t.Helper()
	command := exec.CommandContext(t.Context(), s.program, append([]string{verb, s.driver, s.source}, args...)...)
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", verb, args, err, output)
	}
}

func (s *shop) startRelay(t *testing.T, binary, addr string) (stop func() string) {
	t.Helper()
	return startWorker(t, binary, "outbox", "run", "--addrs", addr, "--from", s.url)
}

// TestStoredData_OutboxesAreContinued runs this version's relay and worker on the databases of each release.
func TestStoredData_OutboxesAreContinued(t *testing.T) {
	t.Parallel()
	program := buildWorker(t, ".", "outbox")
	for _, r := range release.Since(4) {
		t.Run(r.Version+"/sqlite", func(t *testing.T) {
			t.Parallel()
			n := startReleasedNode(t, r.Name()+".outbox.zip", "sqlite", 0)
			checkReleasedOutbox(t, n.oneNode, sqliteShop(t, program, n.dir))
		})
		t.Run(r.Version+"/postgres", func(t *testing.T) {
			t.Parallel()
			n := startReleasedNode(t, r.Name()+".outbox.zip", "postgres", 0)
			url := loadDump(t, pgtest.Start(t, "fsync=off"), readText(t, n.dir, shopDumpFile))
			checkReleasedOutbox(t, n.oneNode, postgresShop(t, program, url))
		})
	}
}

func checkReleasedOutbox(t *testing.T, n oneNode, s shop) {
	expectRows := func(query string, want ...string) {
		t.Helper()
		if got := queryRows(t, s.db, query); !slices.Equal(got, want) {
			t.Errorf("%s returns %q, want %q", query, got, want)
		}
	}
	// The cluster already has the first two rows.
	expectRows(`SELECT job_id FROM holdfast_outbox ORDER BY seq`, "delivered", "unconfirmed", "delivered", "undelivered")
	expectRows(`SELECT job_id FROM holdfast_steps ORDER BY job_id`, "delivered", "interrupted", "unconfirmed")

	results := map[string][]string{
		"delivered":   {"invoice for delivered", "first", "second", "third"},
		"unconfirmed": {"invoice for unconfirmed"},
		"undelivered": {"invoice for undelivered"},
		"interrupted": {"invoice for interrupted"},
	}
	for id := range results {
		s.write(t, "signal", id, "end")
	}
	s.startRelay(t, binary, n.addr)
	awaitEmptyOutbox(t, s.db)
	stopWorker := startWorker(t, s.program, "work", s.driver, s.source, n.addr)
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	for id, want := range results {
		// awaitResult would object to the lease that "interrupted" has lost.
		if got, err := work.Await[[]string](ctx, n.Client, id); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s returned %q, %v; want %q", id, got, err, want)
		}
	}
	if ran := stopWorker(); ran != "undelivered\n" {
		t.Errorf("the worker ran the SQL steps of %q, want only that of undelivered", ran)
	}
	expectRows(`SELECT job_id FROM invoices ORDER BY job_id`, "delivered", "interrupted", "unconfirmed", "undelivered")
	expectRows(`SELECT job_id, error_code FROM holdfast_outbox_rejected`, "rejected NotFound")
	if listed := n.must(t, binary, "job", "list", "--label", "tenant=acme", "--status", "completed"); !strings.Contains(listed, "undelivered") {
		t.Errorf("the options of a row are lost: the jobs with its label are\n%s", listed)
	}
}

// TestStoredData_OutboxSchemasAreFrozen: a database that has the tables would not get a change to them.
// It compares the DDL and not its files, because that also depends on the macros of each dialect.
func TestStoredData_OutboxSchemasAreFrozen(t *testing.T) {
	files := openFixture(t, release.Newest().Name()+".outbox.zip")
	for _, dialect := range []outbox.Dialect{outbox.SQLite, outbox.Postgres} {
		released, err := fs.ReadFile(files, path.Join(string(dialect), schemaFile))
		noError(t, err)
		if dialect.Schema() != string(released) {
			t.Errorf("the outbox's schema for %s was changed after its release: restore it, and add a migration", dialect)
		}
	}
}
