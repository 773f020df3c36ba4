//go:build unix && slow

package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// Covers G22.
func TestSubmit_OnlyIfCommitted(t *testing.T) {
	inBothShops(t, func(s *shop) {
		s.startRelay()
		s.runEcho()
		tx := s.begin()
		lost := s.submitIn(tx, "echo", "rolled back")
		s.must(tx.Rollback())
		s.expectResult(s.submit("echo", "committed <&> ☃"), "committed <&> ☃")
		if _, err := worksql.Await[string](s.Context(), s.db, s.cluster, lost); !errors.Is(err, registry.ErrNotFound) {
			s.Errorf("awaiting a job that was rolled back: %v", err)
		}

		_, err := s.db.Exec(`INSERT INTO holdfast_outbox (kind, payload) VALUES ('echo', ' "by hand" ')`)
		s.must(err)
		s.awaitStatus("both rows are confirmed", func(o registry.Outbox) bool { return o.Accepted == 2 && o.Unconfirmed == 0 })

		large := strings.Repeat("x", registry.MaxJSONBytes+1)
		s.expectResult(s.submit("echo", large), large)
	})
}

func TestSubmit_KeepsEveryOption(t *testing.T) {
	t.Parallel()
	s := sqliteShop(t)
	s.startRelay()
	for i, opts := range [][]work.Option{
		{work.Priority(3), work.Attempts(0), work.Backoff(time.Second, 0), work.AttemptTimeout(time.Minute), work.Timeout(time.Hour), work.CleanupTimeout(time.Second)},
		{work.Once(), work.Label("b", "<2>"), work.Label("a", ""), work.LimitKeys("y", "x"), work.CausedBy("cause"), work.NotBefore(time.Now().Add(time.Hour))},
		{work.UniqueUntilStarted("u"), work.Serial("s"), work.Budget(map[string]uint64{"tokens": 5, "cents": 0})},
		{work.Debounce("d", time.Minute), work.DebounceMaxWait(time.Hour)},
	} {
		direct, err := work.Submit(s.Context(), s.cluster, "direct", i, opts...)
		s.must(err)
		id := s.submit("relayed", i, opts...)
		s.drain()
		got, want := s.job(id).ProcessRegistration, s.job(direct.ID).ProcessRegistration
		got.ID, got.Identity = want.ID, want.Identity
		if !reflect.DeepEqual(got, want) {
			t.Errorf("through the outbox: %+v\ndirectly: %+v", got, want)
		}
	}
}

func TestSubmit_ValidatesBeforeItWrites(t *testing.T) {
	inBothShops(t, func(s *shop) {
		tx := s.begin()
		submit := func(kind string, input any, opts ...work.Option) error {
			_, err := worksql.Submit(s.Context(), tx, kind, input, opts...)
			return err
		}
		_, withoutTx := worksql.Submit(s.Context(), (*sql.Tx)(nil), "echo", 1)
		for name, err := range map[string]error{
			"no transaction": withoutTx,
			"no kind":        submit("", 1),
			"NUL":            submit("a\x00", 1),
			"bad text":       submit("echo", "\xff"),
			"priority":       submit("echo", 1, work.Priority(10)),
			"long ID":        submit("echo", 1, work.ID(strings.Repeat("x", registry.MaxIDBytes+1))),
			"custom option":  submit("echo", 1, func(r *registry.ProcessRegistration) { r.Fencing = 0 }),
			"no name":        worksql.Signal(s.Context(), tx, "job", "", 1),
			"large signal":   worksql.Signal(s.Context(), tx, "job", "go", strings.Repeat("x", registry.MaxJSONBytes-2)),
		} {
			if !errors.Is(err, registry.ErrInvalidArgument) && !errors.Is(err, registry.ErrTooLarge) {
				s.Errorf("%s: %v", name, err)
			}
		}
		s.must(submit("echo", 1), tx.Commit())
		s.awaitCount("holdfast_outbox", 1)

		for _, values := range []string{`(NULL, NULL, '1', '{}')`, `('a', 'b', '1', '{}')`, `('a', NULL, '{', '{}')`, `('a', NULL, '1', '[]')`, `('', NULL, '1', '{}')`} {
			if _, err := s.db.Exec(`INSERT INTO holdfast_outbox (kind, signal, payload, options) VALUES ` + values); err == nil {
				s.Errorf("the table accepts %s", values)
			}
		}

		_, err := s.db.Exec(`DROP TABLE holdfast_outbox`)
		s.must(err)
		tx = s.begin()
		if err := submit("echo", 1); err == nil || !strings.Contains(err.Error(), "holdfast outbox schema") {
			s.Errorf("without the table: %v", err)
		}
	})
}

func TestSubmit_CallsHooks(t *testing.T) {
	t.Parallel()
	s := sqliteShop(t)
	s.startRelay()
	var reported string
	ctx := work.ContextWithHooks(s.Context(), work.Hooks{Submit: func(ctx context.Context, _ string, labels map[string]string) (context.Context, func(work.Job, error)) {
		labels["trace"] = "7"
		return ctx, func(job work.Job, _ error) { reported = job.ID }
	}})
	tx := s.begin()
	id, err := worksql.Submit(ctx, tx, "echo", 1)
	s.must(err, tx.Commit())
	s.drain()
	if labels := s.job(id).Policy.Labels; reported != id || len(labels) != 1 {
		t.Errorf("the hook saw job %q of %q, which has the labels %v", reported, id, labels)
	}
}

func TestSubmitPgx(t *testing.T) {
	t.Parallel()
	s := postgresShop(t)
	s.startRelay()
	conn, err := pgx.Connect(s.Context(), s.url)
	s.must(err)
	defer conn.Close(s.Context())
	s.must(pgx.BeginFunc(s.Context(), conn, func(tx pgx.Tx) error {
		_, err := worksql.SubmitPgx(s.Context(), tx, "echo", 1, work.ID("a"))
		return errors.Join(err, worksql.SignalPgx(s.Context(), tx, "a", "go", 2))
	}))
	s.drain()
	if got := s.signals("a"); len(got) != 1 {
		t.Errorf("the job has the signals %q", got)
	}
}

func TestAwait_FollowsAMerge(t *testing.T) {
	inBothShops(t, func(s *shop) {
		s.startRelay()
		first := s.submit("echo", "first", work.Unique("k"))
		second := s.submit("echo", "second", work.Unique("k"))
		s.commit(func(tx *sql.Tx) { s.must(worksql.Signal(s.Context(), tx, second, "go", 1)) })
		s.drain()
		if got := s.signals(first); len(got) != 1 {
			s.Errorf("the holder of the key has the signals %q", got)
		}
		if id, err := worksql.Delivered(s.Context(), s.db, s.cluster, second); id != first || err != nil {
			s.Errorf("Delivered of a merged ID: %q, %v", id, err)
		}
		s.runEcho()
		s.expectResult(second, "first")
		if _, err := work.Await[string](s.Context(), s.cluster, second); !errors.Is(err, registry.ErrNotFound) {
			s.Errorf("work.Await of a merged ID: %v", err)
		}
	})
}

// Covers G22.
func TestAwait_ReportsARejectedRow(t *testing.T) {
	inBothShops(t, func(s *shop) {
		expectRejected := func(id string, reason error, text string) {
			s.Helper()
			_, err := worksql.Await[string](s.Context(), s.db, s.cluster, id)
			if !errors.Is(err, worksql.ErrRejected) || !errors.Is(err, reason) || !strings.Contains(err.Error(), text) {
				s.Errorf("job %s: %v", id, err)
			}
		}
		s.commit(func(tx *sql.Tx) {
			s.submitIn(tx, "echo", "one", work.ID("taken"))
			s.submitIn(tx, "echo", "other", work.ID("taken"))
			s.submitIn(tx, "echo", "same", work.ID("repeated"))
			s.submitIn(tx, "echo", "same", work.ID("repeated"), work.Priority(1))
			s.must(worksql.Signal(s.Context(), tx, "unknown", "go", 1))
			_, err := tx.Exec(`INSERT INTO holdfast_outbox (job_id, kind, options) VALUES ('typo', 'echo', '{"priorty\u0000":1}')`)
			s.must(err)
			s.submitIn(tx, "echo", "last", work.ID("last"))
		})
		waiting, cancel := context.WithTimeout(s.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := worksql.Await[string](waiting, s.db, s.cluster, "last"); err == nil || errors.Is(err, registry.ErrNotFound) {
			s.Errorf("without a relay: %v", err)
		}
		s.startRelay()
		s.runEcho()
		s.expectResult("last", "last")
		s.expectResult("repeated", "same")
		expectRejected("taken", registry.ErrAlreadyExists, "a different job")
		expectRejected("typo", registry.ErrInvalidArgument, "priorty")
		s.awaitCount(`holdfast_outbox_rejected WHERE job_id = 'unknown' AND error_code = 'NotFound'`, 1)

		s.expectResult(s.submit("echo", "fixed", work.ID("typo")), "fixed")
		s.awaitStatus("two rows are set aside", func(o registry.Outbox) bool { return o.Backlog.Rejected == 2 })
	})
}

func TestSubmit_WritesNewerOptionsOnlyIfTheyAreSet(t *testing.T) {
	t.Parallel()
	s := sqliteShop(t)
	budget := work.Budget(work.Units{"tokens": 5})
	s.submit("echo", "", budget)
	// A relay rejects a row with an option that it does not know, even if that is false.
	s.awaitCount(`holdfast_outbox WHERE options = '{"budget":{"tokens":5},"wait_for_budget":false}'`, 1)
	id := s.submit("echo", "", budget, work.CancelOverBudget(), work.LockBudget(), work.OnFailure("mark"))
	s.startRelay()
	s.drain()
	if job := s.job(id); job.OnFailure != "mark" || !job.Budget.Cancel || !job.Budget.Locked {
		t.Errorf("got the handler %q and the budget %+v", job.OnFailure, job.Budget)
	}
}
