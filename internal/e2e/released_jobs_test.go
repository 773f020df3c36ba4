//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/work"
)

// releasedNode is a node of this version on a copy of a release's data directory.
type releasedNode struct {
	oneNode
	// dir has the other files of the fixture.
	dir    string
	killed time.Time
}

// startReleasedNode starts a node on a directory of a fixture, which has n1 and killedFile. The node's
// clock resumes the given time after the kill.
func startReleasedNode(t *testing.T, fixture, subdir string, downtime time.Duration, flags ...string) releasedNode {
	t.Helper()
	paralleltest.Await(t)
	dir := t.TempDir()
	copyFolder(t, dir, openFixture(t, fixture), subdir)
	ms, err := strconv.ParseInt(readText(t, dir, killedFile), 10, 64)
	noError(t, err)
	killed := time.UnixMilli(ms)
	cluster, err := localcluster.NewCluster(localcluster.Options{
		Dir: t.TempDir(), Nodes: 1, Args: slices.Concat(nodetest.FastFlags, flags),
		Env:    clockFrom(killed.Add(downtime)),
		Volume: func(id, to string) error { return os.CopyFS(to, os.DirFS(filepath.Join(dir, id))) },
	})
	noError(t, err)
	t.Cleanup(func() { cluster.Close() })
	startNodes(t, binary, cluster.Node(0))
	awaitFormat(t, cluster, fsm.NewestFormat)
	return releasedNode{oneNode{dialNodes(t, cluster, cluster.Nodes()), cluster.Addrs()[0]}, dir, killed}
}

// TestStoredData_JobsResume covers large values, trees, streams and keys.
func TestStoredData_JobsResume(t *testing.T) {
	t.Parallel()
	worker := buildWorker(t, ".", "jobs")
	for _, r := range release.Since(3) {
		t.Run(r.Version, func(t *testing.T) {
			t.Parallel()
			checkReleasedJobs(t, startReleasedNode(t, r.Name()+".jobs.zip", "sqlite", 0).oneNode, worker)
		})
	}
}

func checkReleasedJobs(t *testing.T, n oneNode, worker string) {
	const largeBytes = 2 << 20
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	if got := awaitResult[string](t, n.Client, "large"); got != strings.Repeat("e", largeBytes) {
		t.Errorf("the large result has %d bytes: %.20q", len(got), got)
	}
	for id, key := range map[string]work.Option{"unique": work.Unique("key"), "debounced": work.Debounce("key", time.Hour)} {
		if job, err := work.Submit(ctx, n.Client, "idle", nil, key); err != nil || job.ID != id {
			t.Errorf("a submission with the key of %s returned %s, %v", id, job.ID, err)
		}
	}
	if early, err := claimOne(ctx, n.Client, "echo"); err == nil {
		t.Fatalf("%s was dispatched before the job with its serial key had finished", early.Record.ID)
	}

	stop := startWorker(t, worker, "today", n.addr)
	noError(t, work.Signal(ctx, n.Client, approvalOf(t, n.Client), "approve", "yes"))
	want := strings.Repeat("r", largeBytes) + strings.Repeat("R", largeBytes) + "yes"
	if got := awaitResult[string](t, n.Client, "report"); got != want {
		t.Errorf("the report has %d bytes: %.20q", len(got), got)
	}
	awaitResult[string](t, n.Client, "after-report")
	if ran := stop(); ran != "send\n" {
		t.Errorf("the worker ran the steps %q, want only send", ran)
	}
	var log work.Transcript
	for chunk, err := range work.Follow(ctx, n.Client, "report", "log", "") {
		noError(t, err)
		log.Add(chunk)
	}
	if log.String() != "render;send;" {
		t.Errorf("the stream has %q", log.String())
	}
}

// TestStoredData_ArchivesAreContinued runs this version's archiver on the databases of each release.
func TestStoredData_ArchivesAreContinued(t *testing.T) {
	t.Parallel()
	for _, r := range release.Since(3) {
		t.Run(r.Version+"/sqlite", func(t *testing.T) {
			t.Parallel()
			n := startReleasedNode(t, r.Name()+".jobs.zip", "sqlite", 0)
			file := filepath.Join(n.dir, sqliteFile)
			db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(10000)")
			noError(t, err)
			defer db.Close()
			checkReleasedArchive(t, n, db, "sqlite:"+file)
		})
		t.Run(r.Version+"/postgres", func(t *testing.T) {
			t.Parallel()
			n := startReleasedNode(t, r.Name()+".jobs.zip", "postgres", 0)
			server := pgtest.Start(t, "fsync=off")
			url := loadDump(t, server, readText(t, n.dir, dumpFile))
			checkReleasedArchive(t, n, server.Open(url), url)
		})
	}
}

// loadDump returns the URL of a new database with the contents of a dump.
func loadDump(t *testing.T, server *pgtest.Server, dump string) string {
	t.Helper()
	url := server.Database("")
	loader := server.Open(url) // the dump changes the settings of its connection
	_, err := loader.Exec(dump)
	noError(t, errors.Join(err, loader.Close()))
	return url
}

func checkReleasedArchive(t *testing.T, n releasedNode, db *sql.DB, url string) {
	// An operator may have added views, which a migration must not break.
	before := make(map[string][]string)
	for _, table := range []string{"jobs", "steps", "failures", "events"} {
		columns := strings.Join(columnsOf(t, db, table), ", ")
		_, err := db.Exec(fmt.Sprintf("CREATE VIEW my_%[1]s AS SELECT %[2]s FROM %[1]s", table, columns))
		noError(t, err)
		before["my_"+table] = queryRows(t, db, "SELECT * FROM my_"+table)
	}

	startArchiver(t, []string{n.addr}, "--to", url, "--linger", "0")
	n.must(t, binary, "job", "cancel", "unique")
	awaitEmptyBacklog(t, n.Client)

	for view, rows := range before {
		if len(rows) == 0 {
			t.Errorf("the release left no rows in %s", view)
		}
		after := queryRows(t, db, "SELECT * FROM "+view)
		for _, row := range rows {
			if !slices.Contains(after, row) {
				t.Errorf("%s no longer has the row %s", view, row)
			}
		}
	}
	const finishes = `SELECT coalesce(parent_id || '/child', job_id) FROM jobs WHERE NOT lost ORDER BY 1`
	if got, want := strings.Join(queryRows(t, db, finishes), " "), "backlog large odd order-17 order-17/child order-18 unique"; got != want {
		t.Errorf("the archive has the finishes %q, want %q", got, want)
	}
	if gaps := queryRows(t, db, "SELECT * FROM archive_ranges WHERE gap"); len(gaps) > 0 {
		t.Errorf("the archive has gaps: %q", gaps)
	}
	for id, want := range map[string]string{"order-17": `"declined"`, "odd": `nul \u0000`} {
		if output := n.must(t, binary, "archive", "get", id, "--from", url, "--output", "json"); !strings.Contains(output, want) {
			t.Errorf("archive get %s lacks %s: %s", id, want, output)
		}
	}
	for _, dir := range []string{n.dir, "../../docs/operations"} {
		for _, query := range manualQueries(t, readText(t, dir, manualFile), url, n.killed) {
			// The fixtures have neither usage nor answers. Package archive checks the results of the queries that read those.
			wantRows := !strings.Contains(query, "'tokens'") && !strings.Contains(query, "answered_by")
			if rows := queryRows(t, db, query); (len(rows) > 0) != wantRows {
				t.Errorf("this query of %s finds %d rows:\n%s", filepath.Join(dir, manualFile), len(rows), query)
			}
		}
	}
}

// manualQueries returns a page's queries for the database with a URL, as if the time were now.
func manualQueries(t *testing.T, page, url string, now time.Time) (queries []string) {
	t.Helper()
	at := now.UTC().Format(time.DateTime)
	clock := strings.NewReplacer("now()", "timestamptz '"+at+"Z'", "'now'", "'"+at+"'")
	for _, block := range regexp.MustCompile("(?s)```sql\n(.*?);\n```").FindAllStringSubmatch(page, -1) {
		if strings.Contains(block[1], "SQLite") == strings.HasPrefix(url, "sqlite:") {
			queries = append(queries, strings.Split(clock.Replace(block[1]), ";\n")...)
		}
	}
	if len(queries) == 0 {
		t.Error("the page has no queries")
	}
	return queries
}

func columnsOf(t *testing.T, db *sql.DB, table string) []string {
	t.Helper()
	result, err := db.Query("SELECT * FROM " + table)
	noError(t, err)
	defer result.Close()
	columns, err := result.Columns()
	noError(t, err)
	return columns
}

// queryRows returns each row as text.
func queryRows(t *testing.T, db *sql.DB, query string) (rows []string) {
	t.Helper()
	result, err := db.Query(query)
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	defer result.Close()
	columns, err := result.Columns()
	noError(t, err)
	for result.Next() {
		values, targets := make([]any, len(columns)), make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		noError(t, result.Scan(targets...))
		rows = append(rows, strings.TrimSpace(fmt.Sprintln(values...)))
	}
	noError(t, result.Err())
	return rows
}

// TestStoredData_MigrationsAreFrozen: a database that has run a migration would not get a change to it.
func TestStoredData_MigrationsAreFrozen(t *testing.T) {
	const dir = "internal/app/archive/migrations"
	source := filepath.Join(releasetest.Checkout(t, release.Newest()), dir)
	names, err := fs.Glob(os.DirFS(source), "*.sql")
	if err != nil || len(names) == 0 {
		t.Fatalf("the release has no migrations: %v", err)
	}
	for _, name := range names {
		if readText(t, source, name) != readText(t, "../../"+dir, name) {
			t.Errorf("%s/%s was changed after its release: restore it, and add a migration", dir, name)
		}
	}
}

func readText(t *testing.T, dir, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	noError(t, err)
	return string(text)
}
