//go:build unix

// Package pgtest runs a real PostgreSQL server on loopback for a test. It needs the binary postgres in
// PATH or where Debian installs it.
package pgtest

import (
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// A Server is a PostgreSQL server whose superuser, test, needs no password.
type Server struct {
	t         testing.TB
	bin, dir  string
	addr      string
	settings  []string
	databases int

	process *os.Process
	exited  chan struct{}
}

// nobody is the user that runs the server if the test runs as root, which PostgreSQL rejects.
const nobody = 65534

// Start starts a server, which stops when the test ends, or calls [prereqtest.Missing] if there is no
// binary. Each setting has the form name=value.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if path, err := exec.LookPath("postgres"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		prereqtest.Missing(t, "this test needs PostgreSQL: put postgres in PATH")
	}
	postgres, err := filepath.EvalSymlinks(found[len(found)-1])
	if err != nil {
		t.Fatal(err)
	}
	// Another user cannot enter the directories of t.TempDir, or perhaps those of TMPDIR.
	dir, err := os.MkdirTemp("/tmp", "pgtest")
	if err == nil && os.Getuid() == 0 {
		err = os.Chown(dir, nobody, nobody)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{t: t, bin: filepath.Dir(postgres), dir: dir, addr: nodetest.FreeAddrs(t, 1)[0], settings: settings}
	t.Cleanup(func() {
		s.stop(syscall.SIGQUIT)
		if log, _ := os.ReadFile(filepath.Join(dir, "log")); t.Failed() {
			t.Logf("the end of PostgreSQL's log:\n%s", log[max(0, len(log)-4000):])
		}
		os.RemoveAll(dir)
	})
	if output, err := s.command("initdb", "--pgdata=data", "--username=test", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, output)
	}
	s.Restart()
	return s
}

func (s *Server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.dir, []string{}, sysProcAttr()
	if os.Getuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return cmd
}

// Restart starts a server that was killed, and waits until it accepts connections.
func (s *Server) Restart() {
	s.t.Helper()
	db := s.Open(s.url("postgres"))
	nodetest.Eventually(s.t, "PostgreSQL has started", func() error {
		select {
		case <-s.exited: // it does not start until the children of a killed server have noticed
			s.process = nil
		default:
		}
		if s.process == nil {
			s.launch()
		}
		return db.Ping()
	})
}

func (s *Server) launch() {
	host, port, _ := net.SplitHostPort(s.addr)
	args := []string{"-D", "data", "-h", host, "-p", port, "-k", ""}
	for _, setting := range s.settings {
		args = append(args, "-c", setting)
	}
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	cmd, exited := s.command("postgres", args...), make(chan struct{})
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.process, s.exited = cmd.Process, exited
	go func() { cmd.Wait(); close(exited) }()
}

// Kill ends the server with SIGKILL.
func (s *Server) Kill() { s.stop(syscall.SIGKILL) }

func (s *Server) stop(signal os.Signal) {
	if s.process != nil {
		s.process.Signal(signal)
		<-s.exited
		s.process = nil
	}
}

func (s *Server) url(database string) string {
	return "postgres://test@" + s.addr + "/" + database + "?sslmode=disable"
}

// Database creates a database with the options of CREATE DATABASE, and returns its URL.
func (s *Server) Database(options string) string {
	s.t.Helper()
	s.databases++
	name := fmt.Sprint("db", s.databases)
	db := s.Open(s.url("postgres"))
	defer db.Close()
	if _, err := db.Exec("CREATE DATABASE " + name + " " + options); err != nil {
		s.t.Fatal(err)
	}
	return s.url(name)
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
