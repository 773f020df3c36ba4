// Package pgtest runs a real PostgreSQL server on loopback for a test. It needs the binary postgres in
// PATH or where Debian installs it.
package pgtest

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// A Server is a PostgreSQL server that fails its test on any error.
type Server struct {
	*Postgres
	t         testing.TB
	databases int
}

// Start starts a server, which stops when the test ends, or calls [prereqtest.Missing] if there is no
// binary. Each setting has the form name=value.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	if _, err := Find(); err != nil {
		prereqtest.Missing(t, "this test needs PostgreSQL: put postgres in PATH")
	}
	postgres, err := Create(nodetest.FreeAddrs(t, 1)[0], settings...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the end of PostgreSQL's log:\n%s", postgres.logTail())
		}
		postgres.Close()
	})
	s := &Server{Postgres: postgres, t: t}
	s.Restart()
	return s
}

// Restart starts a server that was killed, and waits until it accepts connections.
func (s *Server) Restart() {
	s.t.Helper()
	if err := s.Launch(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// Database creates a database with the options of CREATE DATABASE, and returns its URL.
func (s *Server) Database(options string) string {
	s.t.Helper()
	s.databases++
	name := fmt.Sprint("db", s.databases)
	db := s.Open(s.URL("postgres"))
	defer db.Close()
	if _, err := db.Exec("CREATE DATABASE " + name + " " + options); err != nil {
		s.t.Fatal(err)
	}
	return s.URL(name)
}

// Open returns a pool of connections, which is closed when the test ends.
func (s *Server) Open(url string) *sql.DB {
	s.t.Helper()
	db, err := sql.Open("pgx", url)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { db.Close() })
	return db
}
