//go:build unix

package pgtest

import (
	"database/sql"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// StartWithoutStandby starts a server whose synchronous standby is missing. Only the transactions that
// [RequireStandby] selects wait for it.
func StartWithoutStandby(t testing.TB) *Server {
	t.Helper()
	return Start(t, "fsync=off", "synchronous_standby_names=*", "synchronous_commit=local")
}

// RequireStandby makes the commit of each transaction that updates a row of the table wait for the standby.
func RequireStandby(t testing.TB, db *sql.DB, table string) {
	t.Helper()
	_, err := db.Exec(`CREATE FUNCTION require_standby() RETURNS trigger LANGUAGE plpgsql
		AS $$ BEGIN SET LOCAL synchronous_commit = on; RETURN NULL; END $$;
		CREATE TRIGGER require_standby AFTER UPDATE ON ` + table + ` FOR EACH ROW EXECUTE FUNCTION require_standby()`)
	if err != nil {
		t.Fatal(err)
	}
}

// AwaitCommit returns the ID of a backend whose commit is waiting for the standby, other than except.
func AwaitCommit(t testing.TB, db *sql.DB, except int) (pid int) {
	t.Helper()
	nodetest.Eventually(t, "a commit waits for the standby", func() error {
		const waiting = `SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND datname = current_database() AND pid <> $1`
		return db.QueryRow(waiting, except).Scan(&pid)
	})
	return pid
}

// Acknowledge lets a waiting commit succeed, which to its client looks like the standby's response.
func Acknowledge(t testing.TB, db *sql.DB, pid int) {
	t.Helper()
	if _, err := db.Exec(`SELECT pg_cancel_backend($1)`, pid); err != nil {
		t.Fatal(err)
	}
}
