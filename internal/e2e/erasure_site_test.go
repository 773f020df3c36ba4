//go:build unix && slow

package e2e_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/outbox"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// erasurePeriod replaces the guide's maximum age and grace periods. The flags allow no less than a
	// minute, so the nodes and the relay run in the test's process.
	erasurePeriod        = 2 * time.Second
	erasureStepThreshold = 4 << 10
)

// An erasureSite is a cluster with everything around it that stores the data of jobs.
type erasureSite struct {
	commandLine
	cluster *nodetest.Cluster
	// expiring makes the nodes that start afterwards use erasurePeriod.
	expiring bool

	valueDir, backupDir, sqliteDir, nodeLog string
	archive, application                    searchedDatabase
}

// newErasureSite starts nothing.
func newErasureSite(t *testing.T, nodes int) *erasureSite {
	log, err := os.Create(filepath.Join(t.TempDir(), "nodes.log"))
	noError(t, err)
	t.Cleanup(func() { log.Close() })
	s := &erasureSite{valueDir: t.TempDir(), backupDir: t.TempDir(), sqliteDir: t.TempDir(), nodeLog: log.Name()}
	s.cluster = nodetest.New(t, nodes, func(config *node.Config) {
		config.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		config.NoHandover = true
		config.ValueStore = s.valueDir
		config.StepValueThreshold = erasureStepThreshold
		if s.expiring {
			config.ValueGrace = erasurePeriod
			config.Limits.LogMaxAge = erasurePeriod
			config.Limits.LagInterval = erasurePeriod / 8
		}
	})
	s.commandLine = commandLine{t, []string{"HOLDFAST_ADDRS=" + strings.Join(s.cluster.Addrs(), ",")}}
	return s
}

func (s *erasureSite) useSQLite() {
	open := func(name string) searchedDatabase {
		file := filepath.Join(s.sqliteDir, name)
		db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)")
		noError(s.T, err)
		s.Cleanup(func() { db.Close() })
		// Searching a file releases this process's POSIX locks on it, which an open connection relies on.
		db.SetMaxIdleConns(0)
		return searchedDatabase{db, "sqlite:" + file}
	}
	s.archive = open("archive.db")
	s.application = open("application.db")
}

func (s *erasureSite) usePostgres() {
	server := pgtest.Start(s.T, "fsync=off")
	open := func() searchedDatabase {
		url := server.Database("")
		return searchedDatabase{server.Open(url), url}
	}
	s.archive = open()
	s.application = open()
}

// dial returns a client, which the caller must close: its session keeps the cluster from being idle.
func (s *erasureSite) dial() *client.Client {
	c, err := client.Dial(s.cluster.Addrs())
	noError(s.T, err)
	return c
}

// inBackground runs a function with a client of its own, until stop is called.
func (s *erasureSite) inBackground(run func(context.Context, *client.Client) error) (stop func()) {
	c := s.dial()
	ctx, cancel := context.WithCancel(s.Context())
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, c) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := errors.Join(<-ended, c.Close()); err != nil {
			s.Error(err)
		}
	})
	s.Cleanup(stop)
	return stop
}

func (s *erasureSite) startRelay(stepGrace time.Duration) (stop func()) {
	logger := nodetest.Logger(s.T)
	return s.inBackground(func(ctx context.Context, c *client.Client) error {
		return outbox.Run(ctx, outbox.Config{Cluster: c, DB: s.application.DB, StepGrace: stepGrace, Logger: logger})
	})
}

// startTraffic keeps submitting and canceling the jobs of another person.
func (s *erasureSite) startTraffic() (stop func()) {
	return s.inBackground(func(ctx context.Context, c *client.Client) error {
		for retry.Sleep(ctx, 10*time.Millisecond) {
			job, err := work.Submit(ctx, c, "traffic", "", work.Label("person", "p-1"))
			if err == nil {
				err = work.Cancel(ctx, c, job.ID, "")
			}
			if err != nil && ctx.Err() == nil {
				return err
			}
		}
		return nil
	})
}

func (s *erasureSite) stopNodes() {
	for i := range s.cluster.Nodes {
		s.cluster.Stop(i)
	}
}

func (s *erasureSite) saveBackup() { s.must("backup", "save", s.backupDir, "--keep", "1") }

// directories returns all that have files, except the nodes' log and those of PostgreSQL.
func (s *erasureSite) directories() []string {
	all := []string{s.valueDir, s.backupDir, s.sqliteDir}
	for i := range s.cluster.Nodes {
		all = append(all, s.cluster.Dir(i))
	}
	return all
}
