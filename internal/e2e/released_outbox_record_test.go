//go:build unix && slow

package e2e_test

import (
	"bufio"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

// Like COMMIT.jobs.zip, a release's COMMIT.outbox.zip has a directory for each kind of database. It
// holds the data directory n1, killedFile, and these files.
const (
	shopFile     = "shop.db"
	shopDumpFile = "shop.sql"
	// schemaFile is what `holdfast outbox schema` has printed.
	schemaFile = "schema.sql"
)

// TestRecordTheOutboxOfARelease runs the node, the relay and an application that it has built from the
// release's commit, and packs what they leave.
func TestRecordTheOutboxOfARelease(t *testing.T) {
	r, dir := releasetest.ToRecord(t, *newRelease), t.TempDir()
	source, _ := buildRelease(t, r)
	program := buildWorker(t, source, "outbox")

	sqliteDir, postgresDir := filepath.Join(dir, "sqlite"), filepath.Join(dir, "postgres")
	noError(t, errors.Join(os.Mkdir(sqliteDir, 0o700), os.Mkdir(postgresDir, 0o700)))
	recordOutbox(t, r, sqliteDir, sqliteShop(t, program, sqliteDir))

	url := pgtest.Start(t).Database("")
	recordOutbox(t, r, postgresDir, postgresShop(t, program, url))
	dumpPostgres(t, url, filepath.Join(postgresDir, shopDumpFile))
	pack(t, dir, r.Name()+".outbox.zip")
}

// recordOutbox leaves what checkReleasedOutbox looks for. Each job is named after its fate.
func recordOutbox(t *testing.T, r release.Release, dir string, s shop) {
	_, released := buildRelease(t, r)
	cluster, n := startRecordedNode(t, r, dir)
	schema := n.must(t, released, "outbox", "schema", s.dialect)
	noError(t, os.WriteFile(filepath.Join(dir, schemaFile), []byte(schema), 0o600))
	s.exec(t, schema+"CREATE TABLE invoices (job_id text NOT NULL);")

	stopRelay := s.startRelay(t, released, n.addr)
	stopWorker := startWorker(t, s.program, "work", s.driver, s.source, n.addr)
	s.write(t, "submit", "delivered")
	s.write(t, "signal", "delivered", "first")
	s.write(t, "signal", "rejected", "lost")
	awaitEmptyOutbox(t, s.db)
	awaitSuspension(t, n.Client, "delivered")
	stopWorker()

	// The cluster gets these rows, but they stay in the table, as if the relay had crashed.
	stopRelay()
	s.write(t, "signal", "delivered", "second")
	s.write(t, "submit", "unconfirmed")
	keep, stopKeeping := `CREATE RULE keep AS ON DELETE TO holdfast_outbox DO INSTEAD NOTHING`, `DROP RULE keep ON holdfast_outbox`
	if s.dialect == "sqlite" {
		keep, stopKeeping = `CREATE TRIGGER keep BEFORE DELETE ON holdfast_outbox BEGIN SELECT RAISE(IGNORE); END`, `DROP TRIGGER keep`
	}
	s.exec(t, keep)
	stopRelay = s.startRelay(t, released, n.addr)
	nodetest.Eventually(t, "the rows are delivered", func() error {
		_, err := n.GetProcess(t.Context(), "unconfirmed")
		return err
	})
	stopRelay()
	s.exec(t, stopKeeping)

	s.write(t, "signal", "delivered", "third")
	s.write(t, "submit", "undelivered")

	killDuringAStep(t, cluster, n, released, s)
	noError(t, s.db.Close())
	noteKill(t, cluster, dir)
}

// killDuringAStep leaves a SQL step whose result is in the database, but not in the journal.
func killDuringAStep(t *testing.T, cluster *localcluster.Cluster, n oneNode, released string, s shop) {
	command := exec.Command(s.program, "work", s.driver, s.source, n.addr)
	command.Stderr = t.Output()
	commit, err := command.StdinPipe()
	noError(t, err)
	output, err := command.StdoutPipe()
	noError(t, err)
	noError(t, localcluster.Spawn(command))
	defer command.Wait()
	defer command.Process.Kill()

	awaitSuspension(t, n.Client, "unconfirmed")
	n.must(t, released, "job", "submit", "invoice", `"for interrupted"`, "--id", "interrupted")
	for steps := bufio.NewScanner(output); steps.Text() != "interrupted"; {
		if !steps.Scan() {
			t.Fatalf("the worker has exited: %v", steps.Err())
		}
	}
	noError(t, cluster.Node(0).Kill())
	noError(t, commit.Close())
	nodetest.Eventually(t, "the step has committed", func() error {
		var result string
		return s.db.QueryRow(`SELECT result FROM holdfast_steps WHERE job_id = 'interrupted'`).Scan(&result)
	})
}

func awaitEmptyOutbox(t *testing.T, db *sql.DB) {
	t.Helper()
	nodetest.Eventually(t, "the outbox is empty", func() error {
		if rows := queryRows(t, db, `SELECT job_id, payload FROM holdfast_outbox`); len(rows) > 0 {
			return fmt.Errorf("it has %q", rows)
		}
		return nil
	})
}
