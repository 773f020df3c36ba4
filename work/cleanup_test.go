package work_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (s *scenario) cancel() {
	s.Helper()
	check(s.T, work.Cancel(s.Context(), s.r, "job", "not needed"))
}

// isCanceled waits for the job and its descendants.
func (s *scenario) isCanceled() {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), 30*time.Minute)
	defer cancel()
	if job, err := work.AwaitTree(ctx, s.r, "job"); err != nil || job.State != registry.StateCancelled {
		s.Fatalf("the job is %s (%s): %v\n%s", job.State, job.Code, err, s.logged())
	}
}

// trip waits for a child that takes an hour. Its cleanup has a slow step, a child and a timer.
func trip(ctx context.Context, s script) (any, error) {
	_, err := work.All(ctx, s.spawn(ctx, task{Name: "book", Took: time.Hour}))
	if _, canceled := s.run.CancelRequested(); !canceled {
		return nil, err
	}
	ctx = context.WithoutCancel(ctx)
	if _, err := work.Do(ctx, s.run, "release", s.slow("release", 5*time.Second)); err != nil {
		return nil, err
	}
	if _, err := s.spawn(ctx, task{Name: "refund", Took: 20 * time.Second}).Await(ctx); err != nil {
		return nil, err
	}
	return "cleaned up", errors.Join(s.nap(ctx), s.do(ctx, "notify", nil))
}

func TestCleanup_RunsAfterCancel(t *testing.T) {
	for name, c := range map[string]struct {
		disturb func(*treeScenario)
		effects string
	}{
		"undisturbed":   {func(*treeScenario) {}, "book release refund notify"},
		"second cancel": {func(s *treeScenario) { time.Sleep(10 * time.Second); s.cancel() }, "book release refund notify"},
		"drain":         {func(s *treeScenario) { s.restart() }, "book release release refund notify"},
		"lost lease":    {func(s *treeScenario) { s.beforeWrite.Store(&hook{"step:1:release", s.outlastLease}) }, "book release release refund notify"},
	} {
		t.Run(name, func(t *testing.T) {
			playTree(t, trip, func(s *treeScenario) {
				s.suspends()
				s.cancel()
				s.has("book:cancelled")
				c.disturb(s)
				s.isCanceled()
				s.has("book:cancelled refund:completed")
				s.did(c.effects)
				if runs := s.record().Runs; runs.Attempts > 6 {
					s.Errorf("the job was dispatched %d times", runs.Attempts)
				}
			}, work.CleanupTimeout(10*time.Minute))
		})
	}
}

func TestCleanup_RunsOnlyIfRequestedAndStarted(t *testing.T) {
	playTree(t, trip, func(s *treeScenario) {
		s.suspends()
		s.cancel()
		s.isCanceled()
		s.did("book")
	})
	playTree(t, trip, func(s *treeScenario) {
		s.cancel()
		s.isCanceled()
		s.did("")
	}, work.CleanupTimeout(time.Hour))
}

func TestCleanup_IsCutShort(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"by its timeout": 15 * time.Second, "by force": time.Hour} {
		t.Run(name, func(t *testing.T) {
			playTree(t, trip, func(s *treeScenario) {
				s.suspends()
				s.cancel()
				time.Sleep(10 * time.Second)
				if name == "by force" {
					s.force()
				}
				s.isCanceled()
				s.has("book:cancelled refund:cancelled")
				time.Sleep(5 * time.Minute)
				s.did("book release refund")
			}, work.CleanupTimeout(timeout))
		})
	}
}

func (s *scenario) force() {
	s.Helper()
	_, err := s.r.AppendEvent(s.Context(), "job", registry.ForcedCancelRequest("job", nil), nil)
	check(s.T, err)
	if s.record().Status.State != registry.StateCancelled {
		s.Error("a forced request did not finish the job at once")
	}
}

func TestForcedCancel_StartsNoStep(t *testing.T) {
	playTree(t, trip, func(s *treeScenario) {
		s.suspends()
		s.cancel()
		time.Sleep(time.Second)
		s.force()
		time.Sleep(5 * time.Minute)
		s.has("book:cancelled")
		s.did("book release")
	}, work.CleanupTimeout(time.Hour))
}

func TestCancellation_ReachesParentBeforeChildResults(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		s.start(ctx, "keeps the attempt", time.Hour)
		_, err := work.All(ctx, s.spawn(ctx, task{Name: "queued"}, work.After(time.Hour)))
		_, canceled := s.run.CancelRequested()
		s.note(codeOf(err))
		if !canceled {
			s.note("fallback")
		}
		return nil, err
	}, func(s *treeScenario) {
		s.deaf.Store(true)
		for len(s.children()) == 0 {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(20 * time.Millisecond)
		s.cancel()
		s.isCanceled()
		s.did("keeps the attempt interrupted")
	})
}

func TestCleanup_CanAwaitCanceledChildren(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		child := s.spawn(ctx, task{Name: "child", Took: time.Hour})
		if _, err := work.All(ctx, child); codeOf(err) != work.FailureInterrupted {
			return nil, err
		}
		ctx = context.WithoutCancel(ctx)
		_, again := work.All(ctx, child)
		_, settled := work.Settle(ctx, child).Await(ctx)
		return nil, s.do(ctx, codeOf(again)+"/"+codeOf(settled), nil)
	}, func(s *treeScenario) {
		s.suspends()
		s.cancel()
		s.isCanceled()
		s.did("child cancelled/cancelled")
	}, work.CleanupTimeout(time.Minute))
}

func TestCancellation_IgnoredByTheHandlerDoesNotCompleteTheJob(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		_ = s.listen(ctx, "approve")
		return nil, s.nap(context.WithoutCancel(ctx))
	}, func(s *treeScenario) {
		s.suspends()
		s.cancel()
		s.isCanceled()
	}, work.CleanupTimeout(time.Hour))
}

func TestCleanup_SurvivesOrShowsAnError(t *testing.T) {
	outage := errors.New("tenant is unavailable")
	for name, c := range map[string]struct {
		// early and late run outside of steps, before the first one and in the cleanup.
		early, late      func(context.Context, script) error
		effects, warning string
	}{
		"no error":        {effects: "book release"},
		"early error":     {early: func(context.Context, script) error { return outage }, effects: "book release"},
		"early snooze":    {early: func(context.Context, script) error { return work.Snooze(time.Second) }, effects: "book release"},
		"early panic":     {early: func(context.Context, script) error { panic(outage) }, effects: "book release"},
		"late panic":      {late: func(context.Context, script) error { panic(outage) }, effects: "book release"},
		"divergence":      {early: func(context.Context, script) error { return work.Fail("gone", nil) }, effects: "book release"},
		"permanent error": {late: func(context.Context, script) error { return work.Fail("gone", nil) }, effects: "book", warning: "incomplete: gone"},
		"late error":      {late: func(context.Context, script) error { return outage }, effects: "book", warning: outage.Error()},
		"reused name":     {late: func(ctx context.Context, s script) error { return s.do(ctx, "book", nil) }, effects: "book", warning: "invalid_step"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if c.early != nil && s.deployed.Load() {
					return nil, c.early(ctx, s)
				}
				if err := s.do(ctx, "book", nil); err != nil {
					return nil, err
				}
				err := s.listen(ctx, "paid")
				if _, canceled := s.run.CancelRequested(); !canceled {
					return nil, err
				}
				ctx = context.WithoutCancel(ctx)
				if c.late != nil && s.deployed.Load() {
					return nil, errors.Join(err, c.late(ctx, s))
				}
				return nil, errors.Join(err, s.do(ctx, "release", nil))
			}, func(s *scenario) {
				s.suspends()
				s.deployed.Store(true)
				s.cancel()
				time.Sleep(3 * time.Second)
				s.deployed.Store(false)
				s.isCanceled()
				s.did(c.effects)
				if c.warning != "" {
					s.warns(c.warning)
					s.logs("cleanup_failed", 1)
				} else if warnings := s.record().Runs.Warnings; len(warnings) > 0 {
					s.Errorf("the job has the warnings %q", warnings)
				}
			}, work.CleanupTimeout(time.Hour))
		})
	}
}
