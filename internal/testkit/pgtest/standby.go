package pgtest

import (
	"database/sql"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// StartWithoutStandby starts a server on which only a transaction that raises synchronous_commit waits
// for a standby, and only after [Server.RequireStandby].
func StartWithoutStandby(t testing.TB) *Server {
	t.Helper()
	return Start(t, "fsync=off", "synchronous_commit=local")
}

// RequireStandby makes commits wait for a standby that never connects, until release is called.
func (s *Server) RequireStandby() (release func()) {
	s.t.Helper()
	s.setStandbyNames("*")
	return func() { s.setStandbyNames("") }
}

func (s *Server) setStandbyNames(names string) {
	s.t.Helper()
	db := s.Open(s.URL("postgres"))
	// Once a new connection has the setting, the server has signaled all its processes.
	db.SetMaxIdleConns(0)
	exec := func(statement string) {
		if _, err := db.Exec(statement); err != nil {
			s.t.Fatal(err)
		}
	}
	exec(`ALTER SYSTEM SET synchronous_standby_names = '` + names + `'`)
	exec(`SELECT pg_reload_conf()`)
	nodetest.Eventually(s.t, "the server has reloaded its settings", func() error {
		return db.QueryRow(`SELECT 1 WHERE current_setting('synchronous_standby_names') = $1`, names).Scan(new(int))
	})
	exec(`CHECKPOINT`) // it is the checkpointer that tells commits to wait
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
