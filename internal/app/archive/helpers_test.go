package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

func TestMain(m *testing.M) { os.Exit(paralleltest.Main(m)) }

type cluster interface {
	work.Registry
	registry.Archiving
	registry.Pruning
	registry.Lives
}

// A site is a database and a cluster, which is in memory unless a test starts a node.
type site struct {
	*testing.T
	url     string
	db      *Database
	cluster cluster
	// nowMs is the clock of the cluster in memory.
	nowMs uint64
	nodes *nodetest.Cluster
}

// onBoth runs a test against SQLite and against PostgreSQL.
func onBoth(t *testing.T, test func(*site)) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) { test(newSite(t, "sqlite:"+filepath.Join(t.TempDir(), "history.db"))) })
	t.Run("postgres", func(t *testing.T) { test(newSite(t, pgtest.Start(t, "fsync=off").Database(""))) })
}

func newSite(t *testing.T, url string) *site {
	s := &site{T: t, url: url, nowMs: uint64(time.Now().UnixMilli())}
	s.cluster = memory.New(memory.WithClock(func() uint64 { return s.nowMs }))
	var err error
	s.db, err = Open(url, true)
	s.must(err)
	t.Cleanup(func() { s.db.Close() })
	return s
}

func (s *site) must(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

func (s *site) startNode() {
	s.nodes = nodetest.Start(s.T, 1, nil)
	s.dial()
}

func (s *site) dial() {
	c, err := client.Dial(s.nodes.Addrs())
	s.must(err)
	s.Cleanup(func() { c.Close() })
	s.cluster = c
	nodetest.Eventually(s.T, "the cluster accepts writes", func() error { return c.DropArchive(s.Context(), "none") })
}

// backUpNode returns a function that rolls the node back to its present state.
func (s *site) backUpNode() (restore func()) {
	restart := func(change func(dir string) error) {
		s.cluster.(io.Closer).Close()
		s.nodes.Stop(0)
		s.must(change(s.nodes.Dir(0)))
		s.nodes.StartNode(0, s.nodes.Dir(0))
		s.dial()
	}
	backup := s.TempDir()
	restart(func(dir string) error { return os.CopyFS(backup, os.DirFS(dir)) })
	return func() {
		restart(func(dir string) error {
			return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(backup)), os.Chmod(dir, 0o700))
		})
	}
}

// backUpDatabase returns a function that rolls the database back to its present state.
func (s *site) backUpDatabase() (restore func()) {
	names := []string{"jobs", "steps", "failures", "events", "archive_state", "archive_ranges"}
	for _, name := range names {
		s.exec(fmt.Sprintf("CREATE TABLE old_%[1]s AS SELECT * FROM %[1]s", name))
	}
	return func() {
		for _, name := range names {
			s.exec(fmt.Sprintf("DELETE FROM %[1]s; INSERT INTO %[1]s SELECT * FROM old_%[1]s", name))
		}
	}
}

func (s *site) exec(statement string) {
	s.Helper()
	_, err := s.db.db.Exec(statement)
	s.must(err)
}

// query returns the first column of each row, separated by spaces.
func (s *site) query(query string) string {
	s.Helper()
	var all []string
	result, err := s.db.db.Query(query)
	s.must(each(result, err, func(scan func(...any) error) error {
		var value string
		err := scan(&value)
		all = append(all, value)
		return err
	}))
	return strings.Join(all, " ")
}

func (s *site) want(query, want string) {
	s.Helper()
	if got := s.query(query); got != want {
		s.Fatalf("%s:\n got %s\nwant %s", query, got, want)
	}
}

// wantJobs checks the rows of jobs. An asterisk marks a lost one.
func (s *site) wantJobs(want string) {
	s.Helper()
	s.want(`SELECT job_id || CASE WHEN lost THEN '*' ELSE '' END FROM jobs ORDER BY job_id, lost`, want)
}

// finish completes processes, which it registers if necessary.
func (s *site) finish(ids ...string) {
	s.Helper()
	for _, id := range ids {
		s.register(id, "null")
		_, err := s.cluster.CompleteProcess(s.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
		s.must(err)
	}
}

func (s *site) register(id, input string) {
	s.Helper()
	r := journal.NewJob(id, "test", registry.JSON(input))
	r.Fencing = registry.FencingOptional
	_, err := s.cluster.RegisterProcess(s.Context(), r)
	s.must(err)
}

func (s *site) prune() {
	s.Helper()
	_, err := s.cluster.PruneTerminalProcesses(s.Context(), 1<<62)
	s.must(err)
}

func (s *site) status() registry.Archive {
	s.Helper()
	status, err := s.cluster.GetArchive(s.Context())
	s.must(err)
	return status
}

// archiver returns one that the test drives step by step. All have the same holder, so that no lease
// protects them from each other.
func (s *site) archiver() *archiver {
	return &archiver{Config: Config{Cluster: s.cluster, Database: s.db, Logger: nodetest.Logger(s.T)}, holder: "test"}
}

// catchUp runs an archiver until it has nothing to do.
func (a *archiver) catchUp(ctx context.Context) error {
	for range 1000 {
		wait, err := a.step(ctx)
		if errors.Is(err, errChanged) {
			a.attached = false
		} else if err != nil || wait > 0 {
			return err
		}
	}
	return errors.New("the archiver makes no progress")
}

// archive runs a new archiver until it has nothing to do.
func (s *site) archive() {
	s.Helper()
	s.must(s.archiver().catchUp(s.Context()))
}

// wantFatal checks that an archiver stops with an error, and returns the error's last word.
func (s *site) wantFatal(a *archiver, parts ...string) string {
	s.Helper()
	err := a.catchUp(s.Context())
	for _, part := range parts {
		if !errors.As(err, new(fatalError)) || !strings.Contains(err.Error(), part) {
			s.Fatalf("the error is %v, want a fatal one with %q", err, part)
		}
	}
	return err.Error()[strings.LastIndexByte(err.Error(), ' ')+1:]
}
