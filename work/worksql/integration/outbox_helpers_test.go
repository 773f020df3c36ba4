//go:build unix && slow

package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// A shop is an application with a database and a node.
type shop struct {
	*testing.T
	db      *sql.DB
	cluster *client.Client
	// server and url are zero for SQLite.
	server *pgtest.Server
	url    string
}

// inBothShops runs a test against SQLite and against PostgreSQL.
func inBothShops(t *testing.T, test func(*shop)) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) { test(sqliteShop(t)) })
	t.Run("postgres", func(t *testing.T) { test(postgresShop(t)) })
}

func sqliteShop(t *testing.T) *shop {
	db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "shop.db")+"?_pragma=busy_timeout(20000)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return (&shop{T: t, db: db}).open()
}

func postgresShop(t *testing.T) *shop {
	s := &shop{T: t, server: pgtest.Start(t, "fsync=off")}
	s.url = s.server.Database("")
	s.db = s.server.Open(s.url)
	return s.open()
}

func (s *shop) open() *shop {
	s.must(worksql.CreateTables(s.Context(), s.db))
	s.startCluster()
	return s
}

func (s *shop) startCluster() {
	nodes := nodetest.Start(s.T, 1, func(c *node.Config) { c.ValueStore = s.TempDir() })
	c, err := client.Dial(nodes.Addrs())
	s.must(err)
	s.Cleanup(func() { c.Close() })
	s.cluster = c
}

func (s *shop) must(errs ...error) {
	s.Helper()
	if err := errors.Join(errs...); err != nil {
		s.Fatal(err)
	}
}

// relay starts a relay, and returns the function that stops it.
func (s *shop) relay(db *sql.DB, cluster registry.Outboxes, options worksql.RelayOptions) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	options.Logger = nodetest.Logger(s.T)
	var running sync.WaitGroup
	running.Go(func() {
		if err := worksql.Relay(ctx, db, cluster, options); err != nil {
			s.Errorf("the relay has failed: %v", err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	s.Cleanup(stop)
	return stop
}

func (s *shop) startRelay() (stop func()) { return s.relay(s.db, s.cluster, worksql.RelayOptions{}) }

func (s *shop) begin() *sql.Tx {
	s.Helper()
	tx, err := s.db.BeginTx(s.Context(), nil)
	s.must(err)
	return tx
}

func (s *shop) commit(write func(*sql.Tx)) {
	s.Helper()
	tx := s.begin()
	write(tx)
	s.must(tx.Commit())
}

func (s *shop) submitIn(tx *sql.Tx, kind string, input any, opts ...work.Option) string {
	s.Helper()
	id, err := worksql.Submit(s.Context(), tx, kind, input, opts...)
	s.must(err)
	return id
}

func (s *shop) submit(kind string, input any, opts ...work.Option) (id string) {
	s.Helper()
	s.commit(func(tx *sql.Tx) { id = s.submitIn(tx, kind, input, opts...) })
	return id
}

// awaitCount waits until a table, with an optional condition, has so many rows.
func (s *shop) awaitCount(from string, want int) {
	s.Helper()
	nodetest.Eventually(s.T, fmt.Sprintf("%s has %d rows", from, want), func() error {
		var got int
		if err := s.db.QueryRow(`SELECT count(*) FROM ` + from).Scan(&got); err != nil || got == want {
			return err
		}
		return fmt.Errorf("it has %d", got)
	})
}

func (s *shop) drain() {
	s.Helper()
	s.awaitCount("holdfast_outbox", 0)
}

func (s *shop) job(id string) registry.ProcessRecord {
	s.Helper()
	record, err := s.cluster.GetProcess(registry.WithLargeValues(s.Context()), id)
	s.must(err)
	return record
}

func (s *shop) expectMissing(id string) {
	s.Helper()
	if _, err := s.cluster.GetProcess(s.Context(), id); !errors.Is(err, registry.ErrNotFound) {
		s.Fatalf("job %s: %v, want NotFound", id, err)
	}
}

// signals returns the payloads of a job's events.
func (s *shop) signals(id string) (payloads []string) {
	s.Helper()
	for e, err := range registry.Each(s.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return s.cluster.EventsAfter(ctx, id, 0, page)
	}) {
		s.must(err)
		payloads = append(payloads, string(e.Payload))
	}
	return payloads
}

// runEcho runs a worker whose jobs of kind "echo" return their input.
func (s *shop) runEcho() {
	worker := work.NewWorker(s.cluster, work.WithLogger(nodetest.Logger(s.T)))
	work.Handle(worker, "echo", func(_ context.Context, _ *work.Run, input string) (string, error) { return input, nil })
	var running sync.WaitGroup
	running.Go(func() { _ = worker.Run(s.Context()) })
	s.Cleanup(running.Wait)
}

func (s *shop) expectResult(id, want string) {
	s.Helper()
	if got, err := worksql.Await[string](s.Context(), s.db, s.cluster, id); err != nil || got != want {
		s.Fatalf("job %s returned %.50q, %v; want %.50q", id, got, err, want)
	}
}

func (s *shop) awaitStatus(what string, holds func(registry.Outbox) bool) {
	s.Helper()
	nodetest.Eventually(s.T, what, func() error {
		list, err := s.cluster.ListOutboxes(s.Context())
		if err == nil && (len(list) != 1 || !holds(list[0])) {
			err = fmt.Errorf("the outboxes are %+v", list)
		}
		return err
	})
}
