//go:build unix && slow

package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// lossyCluster loses requests and responses, and sends old requests again.
type lossyCluster struct {
	*client.Client
	random *rand.Rand
	old    []registry.OutboxDelivery
}

func (c *lossyCluster) DeliverOutbox(ctx context.Context, d registry.OutboxDelivery) ([]registry.OutboxReceipt, error) {
	lost := registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "injected")
	if len(c.old) > 0 {
		_, _ = c.Client.DeliverOutbox(ctx, c.old[max(0, len(c.old)-1-c.random.IntN(3))])
	}
	if len(d.Rows) > 0 {
		c.old = append(c.old, d)
	}
	fault := c.random.IntN(12)
	if fault == 0 {
		return nil, lost
	}
	receipts, err := c.Client.DeliverOutbox(ctx, d)
	if fault == 1 || len(d.Rows) > 0 && len(c.old) == 1 {
		return nil, lost
	}
	return receipts, err
}

// A signal has no ID that would hide a second delivery.
// Covers G22.
func TestRelay_DeliversOnceDespiteLostMessages(t *testing.T) {
	inBothShops(t, func(s *shop) {
		seed := rand.Uint64()
		s.Log("seed", seed)
		s.relay(s.db, &lossyCluster{Client: s.cluster, random: rand.New(rand.NewPCG(seed, 0))}, worksql.RelayOptions{})
		id := s.submit("inbox", nil)
		var want []string
		for round := range 12 {
			s.commit(func(tx *sql.Tx) {
				for i := range 3 {
					s.must(worksql.Signal(s.Context(), tx, id, "n", 3*round+i))
					want = append(want, fmt.Sprintf(`{"name":"n","value":%d}`, 3*round+i))
				}
			})
			s.drain()
		}
		if got := s.signals(id); !slices.EqualFunc(got, want, func(a, b string) bool { return registry.EqualJSON(registry.JSON(a), registry.JSON(b)) }) {
			s.Errorf("the job has the signals %q", got)
		}
	})
}

// pausedCluster stops a relay after its first delivery of rows, or before it.
type pausedCluster struct {
	*client.Client
	before          bool
	once            sync.Once
	paused, resumed chan struct{}
}

func (c *pausedCluster) DeliverOutbox(ctx context.Context, d registry.OutboxDelivery) ([]registry.OutboxReceipt, error) {
	pause := func() {
		// The release stands for the time that the lease takes to expire.
		release := registry.OutboxDelivery{Name: d.Name, FencingToken: d.FencingToken, Sequence: d.Sequence}
		if c.before {
			release.Sequence--
		}
		_, _ = c.Client.DeliverOutbox(ctx, release)
		close(c.paused)
		<-c.resumed
	}
	if len(d.Rows) > 0 && c.before {
		c.once.Do(pause)
	}
	receipts, err := c.Client.DeliverOutbox(ctx, d)
	if len(d.Rows) > 0 {
		c.once.Do(pause)
	}
	return receipts, err
}

func TestRelay_APausedRelayRepeatsNothing(t *testing.T) {
	inBothShops(t, func(s *shop) {
		for _, before := range []bool{true, false} {
			job, err := work.Submit(s.Context(), s.cluster, "inbox", nil)
			s.must(err)
			signal := func(tx *sql.Tx) { s.must(worksql.Signal(s.Context(), tx, job.ID, "n", 1)) }
			s.commit(signal)
			cluster := &pausedCluster{Client: s.cluster, before: before, paused: make(chan struct{}), resumed: make(chan struct{})}
			stopFirst := s.relay(s.db, cluster, worksql.RelayOptions{})
			<-cluster.paused
			stopSecond := s.startRelay()
			s.drain()
			stopSecond()
			close(cluster.resumed)
			s.commit(signal)
			s.drain()
			stopFirst()
			if got := s.signals(job.ID); len(got) != 2 {
				s.Errorf("paused before the delivery: %v; two rows gave the signals %q", before, got)
			}
		}
	})
}

func TestRelay_TransactionsCommitOutOfOrder(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	s.startRelay()
	s.runEcho()
	slow := s.begin()
	late := s.submitIn(slow, "echo", "late")
	s.expectResult(s.submit("echo", "early"), "early")
	s.expectMissing(late)
	s.must(slow.Commit())
	s.expectResult(late, "late")
}

func TestRelay_AQuotaDelaysOnlyItsRows(t *testing.T) {
	inBothShops(t, func(s *shop) {
		const flood = registry.MaxOutboxRows + 200
		share := func(jobs uint64) {
			s.must(s.cluster.SetLimit(s.Context(), registry.LimitTarget{Key: "kind/flood"}, registry.Limit{Unfinished: &jobs}))
		}
		share(1)
		s.must(s.cluster.SetLimit(s.Context(), registry.LimitTarget{Key: "small"}, registry.Limit{Bytes: new(uint64(50_000))}))
		s.commit(func(tx *sql.Tx) {
			for i := range flood {
				s.submitIn(tx, "flood", i, work.ID(fmt.Sprint("flood-", i)))
			}
			s.submitIn(tx, "flood", nil, work.ID("head"), work.Serial("s"))
			s.submitIn(tx, "other", nil, work.ID("behind"), work.Serial("s"))
			s.must(worksql.Signal(s.Context(), tx, "behind", "go", 1))
			s.submitIn(tx, "other", strings.Repeat("x", 60_000), work.ID("never fits"), work.LimitKeys("small"))
		})
		stop := s.startRelay()
		const delayed = flood - 1 + 4
		s.awaitCount("holdfast_outbox WHERE delayed", delayed)
		stop()

		s.startRelay()
		s.runEcho()
		s.expectResult(s.submit("echo", "passes", work.LimitKeys("small")), "passes")
		// A repeat needs no room, and the signal after it may be what makes some.
		s.commit(func(tx *sql.Tx) {
			s.submitIn(tx, "flood", 0, work.ID("flood-0"))
			s.must(worksql.Signal(s.Context(), tx, "flood-0", "go", 1))
		})
		s.awaitStatus("the delay is reported", func(o registry.Outbox) bool {
			return o.Backlog.Delayed == delayed && o.Backlog.Rows == delayed && o.Backlog.LagMs > 0
		})
		s.awaitCount(`holdfast_outbox WHERE job_id = 'flood-0'`, 0)
		s.expectMissing("behind")

		_, err := s.db.Exec(`DELETE FROM holdfast_outbox WHERE job_id IN ('flood-1', 'never fits')`)
		s.must(err)
		// The relay may have read the rows just before, and would deliver them if they had room.
		s.awaitStatus("the relay has dropped the deleted rows", func(o registry.Outbox) bool { return o.Backlog.Delayed == delayed-2 })
		share(2 * flood)
		s.drain()
		s.expectMissing("flood-1")
		if head, behind := s.job("head"), s.job("behind"); head.Life > behind.Life || len(s.signals("behind")) != 1 {
			s.Errorf("the generations are %d and %d, and the second has the signals %q", head.Life, behind.Life, s.signals("behind"))
		}
		s.awaitStatus("nothing is left", func(o registry.Outbox) bool { return o.Backlog == registry.OutboxBacklog{} })
	})
}

// countingCluster counts uploads.
type countingCluster struct {
	*client.Client
	uploads atomic.Int64
}

func (c *countingCluster) StoreValue(ctx context.Context, value registry.JSON) (registry.LargeValue, error) {
	c.uploads.Add(1)
	return c.Client.StoreValue(ctx, value)
}

func TestRelay_UploadsOnlyWhatHasItsTurn(t *testing.T) {
	t.Parallel()
	s := sqliteShop(t)
	target, large := registry.LimitTarget{Key: "kind/held"}, strings.Repeat("x", registry.MaxJSONBytes)
	s.must(s.cluster.SetLimit(s.Context(), target, registry.Limit{Unfinished: new(uint64(1))}))
	for range 7 {
		s.submit("held", large)
	}
	s.submit("free", large)
	cluster := &countingCluster{Client: s.cluster}
	s.relay(s.db, cluster, worksql.RelayOptions{})
	s.awaitCount(`holdfast_outbox WHERE kind = 'free'`, 0)
	if uploads := cluster.uploads.Load(); uploads > 4 {
		t.Errorf("%d inputs were uploaded for two jobs, and the next two in turn", uploads)
	}
	s.must(s.cluster.RemoveLimit(s.Context(), target))
	s.drain()
	s.awaitCount("holdfast_outbox_rejected", 0)
}

// proxiedCluster rejects a request with a large input, as a proxy with a limit does.
type proxiedCluster struct{ *client.Client }

func (c proxiedCluster) DeliverOutbox(ctx context.Context, d registry.OutboxDelivery) ([]registry.OutboxReceipt, error) {
	if slices.ContainsFunc(d.Rows, func(row registry.OutboxRow) bool { return len(row.Job.Input.Metadata) > 600_000 }) {
		return nil, registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: rules.FieldProxy}, "injected")
	}
	return c.Client.DeliverOutbox(ctx, d)
}

func TestRelay_SetsAsideOnlyTheRowThatAProxyRejects(t *testing.T) {
	t.Parallel()
	s := sqliteShop(t)
	before := s.submit("echo", "")
	s.submit("echo", strings.Repeat("x", 700_000), work.ID("large"))
	after := s.submit("echo", "")
	s.relay(s.db, proxiedCluster{s.cluster}, worksql.RelayOptions{})
	s.drain()
	s.job(before)
	s.job(after)
	s.awaitCount(`holdfast_outbox_rejected WHERE job_id = 'large' AND error_code = 'TooLarge'`, 1)
}

func TestRelay_RejectsAMixUp(t *testing.T) {
	t.Parallel()
	s, other := sqliteShop(t), sqliteShop(t)
	s.submit("echo", "")
	stop := s.startRelay()
	s.drain()
	stop()
	for want, err := range map[string]error{
		"belongs to the outbox `default`": worksql.Relay(s.Context(), s.db, s.cluster, worksql.RelayOptions{Name: "renamed"}),
		"belongs to another cluster":      worksql.Relay(s.Context(), s.db, other.cluster, worksql.RelayOptions{}),
		"belongs to another database":     worksql.Relay(s.Context(), other.db, s.cluster, worksql.RelayOptions{}),
	} {
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--adopt") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	s.relay(s.db, other.cluster, worksql.RelayOptions{Adopt: true})
	id := s.submit("echo", "")
	s.drain()
	other.job(id)
}

// relayLocks are the locks that a relay holds while it listens for notifications.
const relayLocks = `pg_locks WHERE locktype = 'advisory' AND mode = 'ExclusiveLock'`

func TestRelay_Listens(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	s.runEcho()
	listener, err := pgx.Connect(s.Context(), s.url)
	s.must(err)
	defer listener.Close(s.Context())
	_, err = listener.Exec(s.Context(), `LISTEN holdfast_outbox`)
	s.must(err)

	stop := s.startRelay()
	s.awaitCount(relayLocks, 1)
	s.expectResult(s.submit("echo", "notified"), "notified")
	patient, cancel := context.WithTimeout(s.Context(), nodetest.Patience)
	defer cancel()
	_, err = listener.WaitForNotification(patient)
	s.must(err)

	s.server.Kill()
	s.server.Restart()
	s.awaitCount(relayLocks, 1)
	s.expectResult(s.submit("echo", "restarted"), "restarted")
	stop()
	s.awaitCount(relayLocks, 0)
}

func TestRelay_PollsThroughPgBouncer(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	pooled := s.server.Pooled(t, s.url) + "&default_query_exec_mode=cache_describe"
	s.runEcho()
	s.relay(s.server.Open(pooled), s.cluster, worksql.RelayOptions{})
	for _, input := range []string{"pooled", "again"} {
		s.expectResult(s.submit("echo", input), input)
	}
	s.awaitCount(relayLocks, 0)
}

func TestRelay_DeletesStepRowsThatNoJobNeeds(t *testing.T) {
	inBothShops(t, func(s *shop) {
		// The step stores its row by hand, as a worker does that dies before it records the outcome.
		worker := work.NewWorker(s.cluster, work.WithLogger(nodetest.Logger(s.T)))
		work.Handle(worker, "step", func(ctx context.Context, run *work.Run, recorded bool) (any, error) {
			_, err := work.Do(ctx, run, "debit", func(ctx context.Context) (any, error) {
				_, err := s.db.Exec(`INSERT INTO holdfast_steps (key, job_id, path, result) VALUES ($1, $2, 'debit', '1')`, work.IdempotencyKey(ctx), run.ID())
				if err == nil && !recorded {
					err = work.Fail("lost", errors.New("no outcome"))
				}
				return nil, err
			})
			return nil, errors.Join(err, work.Fail("later", errors.New("the job may be continued")))
		})
		var running sync.WaitGroup
		running.Go(func() { _ = worker.Run(s.Context()) })
		s.Cleanup(running.Wait)
		for id, recorded := range map[string]bool{"recorded": true, "needed": false} {
			_, err := work.Submit(s.Context(), s.cluster, "step", recorded, work.ID(id))
			s.must(err)
			_, _ = work.Await[any](s.Context(), s.cluster, id)
		}

		stop := s.startRelay()
		s.awaitCount(`holdfast_steps WHERE settled_at IS NOT NULL AND job_id = 'recorded'`, 1)
		stop()
		s.awaitCount(`holdfast_steps`, 2)

		// After a restore of the cluster, a row that was settled may be needed again.
		_, err := s.db.Exec(`UPDATE holdfast_steps SET settled_at = created_at`)
		s.must(err)
		s.relay(s.db, s.cluster, worksql.RelayOptions{StepGrace: 50 * time.Millisecond})
		s.awaitCount(`holdfast_steps WHERE job_id = 'recorded'`, 0)
		s.awaitCount(`holdfast_steps WHERE job_id = 'needed' AND settled_at IS NULL`, 1)
	})
}

func TestRelay_StopsIfItCannotDelete(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	s.db.SetMaxOpenConns(1) // so that the relay would get the same prepared statement again
	_, err := s.db.Exec(`CREATE RULE keep AS ON DELETE TO holdfast_outbox DO INSTEAD NOTHING`)
	s.must(err)
	s.submit("echo", "")
	s.startRelay()
	s.awaitStatus("the rule is reported", func(o registry.Outbox) bool { return strings.Contains(o.Backlog.Problem, "had no effect") })
	_, err = s.db.Exec(`DROP RULE keep ON holdfast_outbox`)
	s.must(err)
	s.drain()
	s.awaitStatus("the row was delivered once", func(o registry.Outbox) bool { return o.Accepted == 1 && o.Backlog.Problem == "" })
}

func TestRelay_ReportsRowLevelSecurity(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	_, err := s.db.Exec(`CREATE ROLE limited LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO limited; ALTER TABLE holdfast_outbox ENABLE ROW LEVEL SECURITY`)
	s.must(err)
	s.submit("echo", "")
	s.relay(s.server.Open(s.url+"&user=limited"), s.cluster, worksql.RelayOptions{})
	s.awaitStatus("the policy is reported", func(o registry.Outbox) bool { return strings.Contains(o.Backlog.Problem, "row-level security") })
}

func TestRelay_LeavesAStandby(t *testing.T) {
	t.Parallel()
	s, standby := postgresShop(t), pgtest.Start(t, "fsync=off")
	standbyURL, err := url.Parse(standby.Database(""))
	s.must(err)
	var dir string
	s.must(standby.Open(standbyURL.String()).QueryRow(`SHOW data_directory`).Scan(&dir))
	standby.Kill()
	s.must(os.WriteFile(filepath.Join(dir, "standby.signal"), nil, 0o644))
	standby.Restart()

	both, err := url.Parse(s.url)
	s.must(err)
	both.Host += "," + standbyURL.Host
	s.relay(s.server.Open(both.String()), s.cluster, worksql.RelayOptions{})
	s.awaitStatus("the relay works", func(o registry.Outbox) bool { return o.Holder != "" })
	s.server.Kill()
	s.awaitStatus("it has reached the standby", func(o registry.Outbox) bool { return strings.Contains(o.Backlog.Problem, "during recovery") })
	s.server.Restart()
	s.db = s.server.Open(s.url)
	s.submit("echo", "")
	s.drain()
}

func TestRelay_RejectsARowInAnyEncoding(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	s.db = s.server.Open(s.server.Database("ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0") + "&client_encoding=UTF8")
	s.must(worksql.CreateTables(s.Context(), s.db))
	_, err := s.db.Exec(`INSERT INTO holdfast_outbox (kind, options) VALUES ('echo', '{"\u20ac":1}')`)
	s.must(err)
	s.startRelay()
	s.awaitCount("holdfast_outbox_rejected", 1)
}
