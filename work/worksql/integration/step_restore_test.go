//go:build unix && slow

package integration_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// namedCluster is an in-memory registry with a cluster ID. Two of them give a job the same keys, as a
// cluster and its restored backup do.
type namedCluster struct {
	*memory.Registry
	id string
}

func (c namedCluster) CheckFence(ctx context.Context, id string, token uint64) (registry.FenceStatus, error) {
	status, err := c.Registry.CheckFence(ctx, id, token)
	registry.OptionsFrom(ctx).Answer.ClusterID = c.id
	return status, err
}

// book runs the job in a registry. Its SQL step follows a signal.
func (j *stepJob) book(r work.Registry, input, message string) {
	j.r = r
	_, err := work.Submit(j.Context(), j.r, j.id, input, work.ID(j.id), work.Attempts(1))
	mustSucceed(j.T, err)
	mustSucceed(j.T, work.Signal(j.Context(), j.r, j.id, "message", message))
	j.serve(func(ctx context.Context, run *work.Run) (any, error) {
		if _, err := work.OnSignal[string](ctx, run, "message").Await(ctx); err != nil {
			return nil, err
		}
		return j.do(ctx, run, "debit", j.debit)
	})
}

func TestDo_AfterARestore(t *testing.T) {
	for name, test := range map[string]struct {
		cluster, input, message string
		// repair is what lets the job complete, if it fails.
		repair string
		writes int64
	}{
		"same_message":    {"restored", "a", "b", "", 1},
		"no_restore":      {"lost", "a", "other", "", 1},
		"another_message": {"restored", "a", "other", "DELETE FROM holdfast_steps", 2},
		"another_input":   {"restored", "other", "b", "UPDATE holdfast_steps SET cluster_id = NULL", 1},
	} {
		t.Run(name, func(t *testing.T) {
			j := newSQLiteJob(t)
			j.book(namedCluster{memory.New(), "lost"}, "a", "b")
			j.completes("1")
			j.book(namedCluster{memory.New(), test.cluster}, test.input, test.message)
			if test.repair != "" {
				j.fails(work.FailureStepChanged, "before the cluster was restored")
				_, err := j.db.Exec(test.repair)
				mustSucceed(t, err)
				j.resume(registry.Continuation{})
			}
			j.completes(fmt.Sprint(test.writes))
			j.wrote(test.writes, test.writes)
		})
	}
}

func TestDo_StoresTheClusterAndTheFingerprint(t *testing.T) {
	c, err := client.Dial(nodetest.Start(t, 1, nil).Addrs(), client.WithRetryTimeout(nodetest.Patience))
	mustSucceed(t, err)
	t.Cleanup(func() { c.Close() })
	j := newSQLiteJob(t)
	j.book(c, "a", "b")
	j.completes("1")
	status, err := c.ClusterStatus(t.Context())
	mustSucceed(t, err)
	var clusterID, fingerprint string
	mustSucceed(t, j.db.QueryRow("SELECT cluster_id, fingerprint FROM holdfast_steps").Scan(&clusterID, &fingerprint))
	if clusterID != status.ClusterID || fingerprint != "8619423129435477" { // by spec 14.4
		t.Errorf("the row has %q and %q, in cluster %q", clusterID, fingerprint, status.ClusterID)
	}
}

func TestQuestion_KeysOfItsSendsAfterARestore(t *testing.T) {
	for title, want := range map[string]int{"Pay?": 2, "": 1} { // see journal.NumbersKeys
		j := newStepJob(t, nil, nil)
		keys := make(map[string]bool)
		send := func(ctx context.Context, number uint64) error {
			keys[work.IdempotencyKey(ctx)] = true
			return work.Answer(ctx, j.r, j.id, number, true)
		}
		for _, cluster := range []string{"lost", "restored"} {
			j.r = namedCluster{memory.New(), cluster}
			j.start(func(ctx context.Context, run *work.Run) (any, error) {
				prompt := work.Prompt{Title: title, Send: send}
				return work.QuestionWith[bool](ctx, run, "ok", time.Hour, prompt).Await(ctx)
			})
			j.completes("true")
		}
		if len(keys) != want {
			t.Errorf("title %q: the sends had %d keys, want %d", title, len(keys), want)
		}
	}
}

// restoredCluster has begun with a backup of the given time.
type restoredCluster struct {
	namedCluster
	backup time.Time
}

func (c restoredCluster) CheckFence(ctx context.Context, id string, token uint64) (registry.FenceStatus, error) {
	status, err := c.namedCluster.CheckFence(ctx, id, token)
	status.RestoredFromMs = uint64(c.backup.UnixMilli())
	return status, err
}

func TestDo_InAJobThatIsCreatedAgainAfterARestore(t *testing.T) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) { testJobCreatedAgain(t, newSQLiteJob) })
	t.Run("postgres", func(t *testing.T) {
		server := pgtest.Start(t, "fsync=off", "timezone=Asia/Tokyo")
		url := postgresLedger(t, server)
		for _, open := range postgresSteppers {
			testJobCreatedAgain(t, func(t *testing.T) *stepJob { return newStepJob(t, server.Open(url), open(t, url)) })
		}
	})
}

func testJobCreatedAgain(t *testing.T, newJob func(*testing.T) *stepJob) {
	for name, test := range map[string]struct {
		cluster  string
		backupIn time.Duration
		lost     bool
	}{
		"row_after_the_backup":  {"restored", -time.Minute, true},
		"row_before_the_backup": {"restored", time.Minute, false},
		"row_of_this_cluster":   {"first", -time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			j := newJob(t)
			j.book(namedCluster{memory.New(), "first"}, "a", "b")
			j.completes("1")
			again := restoredCluster{namedCluster{memory.New(), test.cluster}, time.Now().Add(test.backupIn)}
			_, err := work.Submit(t.Context(), again, "other", nil) // gives the job another generation, and so other keys
			mustSucceed(t, err)
			j.book(again, "a", "b")
			if test.lost {
				j.fails(work.FailureStepChanged, "has already committed")
				j.wrote(1, 1)
				_, err := j.db.Exec("DELETE FROM holdfast_steps")
				mustSucceed(t, err)
				j.resume(registry.Continuation{})
			}
			j.completes("2")
			j.wrote(2, 2)
		})
	}
}

func TestRelay_IndexesTheStepsOfARestoredCluster(t *testing.T) {
	inBothShops(t, func(s *shop) {
		indexes := "sqlite_master WHERE name"
		if s.server != nil {
			indexes = "pg_indexes WHERE indexname"
		}
		for count := range 2 {
			stop := s.relay(s.db, s.cluster, worksql.RelayOptions{Adopt: true})
			s.submit("echo", "a")
			s.drain()
			stop()
			s.awaitCount(indexes+" = 'holdfast_steps_job_id'", count)
			s.startCluster()
		}
	})
}
