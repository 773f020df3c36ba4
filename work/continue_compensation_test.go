package work_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

var fromEnd = registry.Continuation{From: "work.end"}

func TestContinueFromEnd_DoesNotResumeAChildThatFollowedTheCause(t *testing.T) {
	order := func(opts ...work.Option) shopHandler {
		return func(ctx context.Context, s *shop, run *work.Run) error {
			err := s.all(ctx, run, "card")
			if !isStepError(err) {
				return err
			}
			_, laterErr := s.spawn(ctx, run, "card later", opts...).Await(ctx)
			if !isStepError(laterErr) {
				return laterErr
			}
			return errors.Join(err, laterErr)
		}
	}
	discardsIt := func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.rejects("order", registry.Continuation{}, "--force --from card to repeat")
		s.rejects("order", fromEnd, "may be a compensation or fallback")
		s.continues("order", registry.Continuation{From: "card", Force: true}, 1)
		s.completesWith("card")
	}
	t.Run("a compensation", func(t *testing.T) { runShop(t, order(work.Compensating()), discardsIt) })
	t.Run("a fallback", func(t *testing.T) { runShop(t, order(), discardsIt) })
	t.Run("an operator has continued it", func(t *testing.T) {
		runShop(t, order(), func(s *shop) {
			s.suffersOutage(registry.StateFailed)
			s.continues("card later", registry.Continuation{Force: true}, 0)
			s.continues("order", fromEnd, 1)
		})
	})
}

func TestContinueFromEnd_DoesNotResumeTheCleanupOfACanceledJob(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		err := s.all(ctx, run, "slow")
		if _, canceled := run.CancelRequested(); canceled {
			return s.all(context.WithoutCancel(ctx), run, "slow refund")
		}
		return err
	}, func(s *shop) {
		s.cancelOrder()
		s.suffersOutage(registry.StateCancelled)
		s.rejects("order", fromEnd, "may be a compensation or fallback")
	}, work.CleanupTimeout(time.Minute))
}

func TestContinue_RejectsAnUndoAfterTheJobsOwnError(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_ = s.step(ctx, run, "charge", nil)
		_ = s.step(ctx, run, "stock", nil)
		_ = s.step(context.WithoutCancel(ctx), run, "refund", nil)
		_ = s.step(ctx, run, "notify", nil)
		return s.outage()
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.rejects("order", registry.Continuation{}, `has called "refund"`)
		s.rejects("order", registry.Continuation{From: "stock"}, `has called "refund"`)
	})
}

func TestContinue_FollowsACleanupOnThePathOfSuccess(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_ = s.step(context.WithoutCancel(ctx), run, "unlock", nil)
		return s.step(ctx, run, "ship", s.outage())
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.continues("order", registry.Continuation{}, 0)
	})
}

func TestContinueFromEnd_ResumesTheChildrenOfAMap(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := work.Map(ctx, run, "m", []string{"card a", "card b"}, 1, func(ctx context.Context, name string) (bool, error) {
			return s.spawn(ctx, run, name).Await(ctx)
		})
		return err
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.continues("order", fromEnd, 2)
		s.completesWith("card a", "card b")
	})
}

func TestContinueFrom_ChildThatMayHaveBeenUndone(t *testing.T) {
	order := func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := s.spawnKind(ctx, run, "vm", "vm").Await(ctx)
		if _, canceled := run.CancelRequested(); canceled || isStepError(err) {
			return errors.Join(err, s.step(context.WithoutCancel(ctx), run, "destroy", nil))
		}
		return err
	}
	vm := func(ctx context.Context, s *shop, run *work.Run) error {
		if err := s.step(ctx, run, "create", nil); err != nil {
			return err
		}
		if _, err := work.Timer(ctx, run, "boot", time.Minute).Await(ctx); err != nil {
			return err
		}
		return s.step(ctx, run, "configure", s.outage())
	}
	fromChild := registry.Continuation{From: "vm", Force: true}
	t.Run("failed", func(t *testing.T) {
		runShop(t, order, func(s *shop) {
			s.handle("vm", vm)
			s.suffersOutage(registry.StateFailed)
			s.rejects("order", registry.Continuation{From: "vm"}, `has called "destroy"`)
			s.rejects("order", fromChild, "may have been undone")
			s.rejects("vm", registry.Continuation{}, "has proceeded without it")
			s.continues("vm", registry.Continuation{From: "create", Force: true}, 0)
			s.continues("order", fromChild, 0)
			s.completesWith("create", "destroy", "create", "configure")
		}, work.CleanupTimeout(time.Minute))
	})
	// The order has no outcome of a canceled child, so the cut replaces that child, with all its results.
	t.Run("canceled", func(t *testing.T) {
		runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
			_ = s.step(ctx, run, "charge", nil)
			return order(ctx, s, run)
		}, func(s *shop) {
			s.handle("vm", vm)
			s.cancelOrder()
			s.suffersOutage(registry.StateCancelled)
			s.rejects("order", registry.Continuation{}, `has called "destroy"`)
			s.rejects("order", registry.Continuation{From: "vm"}, `"destroy" after a failure`)
			s.rejects("vm", registry.Continuation{}, "has proceeded without it")
			s.continues("order", fromChild, 0)
			s.completesWith("charge", "create", "destroy", "create", "configure")
		}, work.CleanupTimeout(time.Minute))
	})
}
