package work_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func isStepError(err error) bool {
	_, ok := errors.AsType[*work.StepError](err)
	return ok
}

func (s *shop) cancelOrder() {
	s.runFor(time.Second)
	s.must(work.Cancel(s.Context(), s, "order", "by mistake"))
}

func TestContinue_ResumesFailedChildrenAndCanceledSiblings(t *testing.T) {
	for _, repair := range []func(s *shop){
		func(s *shop) {
			if preview := s.continues("order", registry.Continuation{}, 4); slices.Contains(preview.Kept, "branch") || !slices.Contains(preview.Forgotten, "branch") {
				s.Errorf("the dry run is %+v", preview)
			}
		},
		func(s *shop) { s.bulk(registry.ProcessListFilter{Code: "down"}, "5 []") },
	} {
		runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
			s.spawn(ctx, run, "slow detached", work.Detached())
			_, err := work.All(ctx, s.spawn(ctx, run, "mail"), s.spawn(ctx, run, "slow a"), s.spawnKind(ctx, run, "branch", "branch"))
			return err
		}, func(s *shop) {
			s.handle("branch", func(ctx context.Context, s *shop, run *work.Run) error {
				return s.all(ctx, run, "late", "slow b", "pack")
			})
			s.suffersOutage(registry.StateFailed)
			s.wantState("slow b", registry.StateCancelled)
			s.bulk(allTasks, "0 [{parent_finished 3}]")
			repair(s)
			s.completesWith("mail", "pack", "late", "slow a", "slow b", "slow detached")
		})
	}
}

func TestContinue_ResumesACanceledTree(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := work.All(ctx, s.spawn(ctx, run, "mail"), s.spawnKind(ctx, run, "branch", "branch"), s.spawn(ctx, run, "once", work.Once(), work.After(time.Hour)))
		return err
	}, func(s *shop) {
		s.handle("branch", func(ctx context.Context, s *shop, run *work.Run) error { return s.all(ctx, run, "slow", "pack") })
		s.cancelOrder()
		s.suffersOutage(registry.StateCancelled)
		s.continues("order", registry.Continuation{}, 3)
		s.completesWith("mail", "pack", "slow", "once")
	})
}

func TestContinue_CanceledChildResumesAfterAHandledFailure(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := work.All(ctx, s.spawn(ctx, run, "late"), s.spawnKind(ctx, run, "branch", "branch"))
		return err
	}, func(s *shop) {
		s.handle("branch", func(ctx context.Context, s *shop, run *work.Run) error {
			err := s.all(ctx, run, "card")
			if isStepError(err) {
				err = s.all(ctx, run, "slow invoice")
			}
			return err
		})
		s.suffersOutage(registry.StateFailed)
		s.continues("order", registry.Continuation{}, 3)
		s.completesWith("late", "slow invoice")
	})
}

func TestContinue_LeavesASpawnedChildThatWasReplacedByAFallback(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		err := s.all(ctx, run, "card")
		if isStepError(err) {
			err = s.all(ctx, run, "invoice")
		}
		if err != nil {
			return err
		}
		return s.all(ctx, run, "card shipping")
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.bulk(registry.ProcessListFilter{CausedBy: "order"}, "1 [{handled 1}]")
		s.continues("order", registry.Continuation{}, 0)
		s.completesWith("invoice", "card shipping")
	})
}

// The order never reads the card's failure: it gives up on the card, which has failed already.
func TestContinue_ChildWithAHandledFailureStaysFailed(t *testing.T) {
	for last, state := range map[string]registry.ProcessState{"slow": registry.StateRunning, "card shipping": registry.StateFailed} {
		runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
			payment, abandon := context.WithCancel(ctx)
			defer abandon()
			shipping, card := s.spawn(ctx, run, last), s.spawn(payment, run, "late")
			if _, err := work.Timer(ctx, run, "patience", 2*time.Minute).Await(ctx); err != nil {
				return err
			}
			_, err := work.Do(ctx, run, "give up", func(ctx context.Context) (canceled bool, _ error) {
				return work.Cancel(ctx, s, card.JobID(), "") == nil, nil
			})
			if err = errors.Join(err, s.step(ctx, run, "invoice", nil)); err == nil {
				_, err = shipping.Await(ctx)
			}
			return err
		}, func(s *shop) {
			s.suffersOutage(state)
			if state == registry.StateFailed {
				s.continues("order", registry.Continuation{}, 1)
			}
			s.bulk(allTasks, "0 [{handled 1}]")
			s.completesWith("invoice", last)
		})
	}
}

func TestBulkContinue_ResumesAwaitedChildren(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := work.Settle(ctx, s.spawn(ctx, run, "card"), s.spawn(ctx, run, "slow")).Await(ctx)
		return err
	}, func(s *shop) {
		s.suffersOutage(registry.StateRunning)
		s.bulk(allTasks, "1 []")
		s.completesWith("card", "slow")
	})
}

func TestRestart_DoesNotRunAChildBesideItsReplacement(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error { return s.all(ctx, run, "late", "slow") }, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.continues("slow", registry.Continuation{}, 0)
		s.rejects("order", registry.Continuation{Restart: true}, "spawned a second time")
		s.must(work.Cancel(s.Context(), s, s.id("slow"), ""))
		s.continues("order", registry.Continuation{Restart: true}, 0)
		s.bulk(allTasks, "0 [{handled 2}]")
		s.completesWith("late", "slow")
	})
}

func TestContinueFrom_FailedChildKeepsItsSiblings(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := work.Settle(ctx, s.spawn(ctx, run, "card"), s.spawn(ctx, run, "late"), s.spawn(ctx, run, "mail")).Await(ctx)
		if isStepError(err) {
			return work.Fail("unpaid", nil) // hides the cause
		}
		return err
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.rejects("order", registry.Continuation{}, "--from card to repeat")
		s.continues("order", registry.Continuation{From: "card"}, 2)
		s.completesWith("card", "late", "mail")
	})
}

func TestContinueFrom_DeletedChildIsSpawnedAgain(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_ = s.step(ctx, run, "reserve", nil)
		_, err := s.spawn(ctx, run, "card", work.Detached()).Await(ctx)
		return err
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		pruneEvenIfNeeded(s.T, s.Registry, allTasks)
		s.rejects("order", registry.Continuation{}, "--from with its name")
		s.continues("order", registry.Continuation{From: "card"}, 0)
		s.completesWith("reserve", "card")
	})
}

func TestContinue_KeepsAWinnerThatAnotherGroupImplies(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		timer, mail := work.Timer(ctx, run, "timer", time.Minute), s.spawn(ctx, run, "mail")
		if _, err := work.All(ctx, mail); err != nil {
			return err
		}
		first, err := work.Select(ctx, timer, mail)
		if err != nil {
			return err
		}
		_ = s.step(ctx, run, fmt.Sprint("in time: ", first == mail), nil)
		if _, err := timer.Await(ctx); err != nil {
			return err
		}
		return s.step(ctx, run, "ship", s.outage())
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.continues("order", registry.Continuation{}, 0)
		s.completesWith("mail", "in time: true", "ship")
	})
}

func TestContinue_DecidesASelectAgainIfItsWinnerFailedTheJob(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		paid := work.Join(ctx, s.spawn(ctx, run, "late"), s.spawn(ctx, run, "slow"))
		_, err := work.Select(ctx, paid, work.Timer(ctx, run, "deadline", shopDay))
		if err == nil {
			_, err = paid.Await(ctx)
		}
		return err
	}, func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		s.continues("order", registry.Continuation{}, 2)
		s.completesWith("late", "slow")
	})
}

// refunds charges, waits for a slow child, and refunds in a child if it is canceled meanwhile.
func refunds(ctx context.Context, s *shop, run *work.Run) error {
	err := s.step(ctx, run, "charge", nil)
	if _, canceled := run.CancelRequested(); err == nil && !canceled {
		err = s.all(ctx, run, "slow")
	}
	if _, canceled := run.CancelRequested(); canceled {
		return errors.Join(s.all(context.WithoutCancel(ctx), run, "refund", "slow refund"), ctx.Err())
	}
	return err
}

func TestContinue_AfterACleanupNeedsFrom(t *testing.T) {
	runShop(t, refunds, func(s *shop) {
		s.cancelOrder()
		s.runFor(time.Second)
		s.rejects("slow", registry.Continuation{}, "is being canceled")
		s.suffersOutage(registry.StateCancelled)
		s.rejects("order", registry.Continuation{}, `"refund", "slow refund" after a failure or in a cleanup`)
		s.continues("order", registry.Continuation{From: "charge"}, 0)
		s.completesWith("charge", "refund", "charge", "slow")
	}, work.CleanupTimeout(time.Minute))
}

func TestContinueFromEnd_ResumesTheChildrenOfAnInterruptedWait(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := work.All(ctx, s.spawn(ctx, run, "slow"))
		if _, canceled := run.CancelRequested(); canceled {
			_, _ = work.Do(context.WithoutCancel(ctx), run, "notify", func(context.Context) (bool, error) { return true, nil })
		}
		return err
	}, func(s *shop) {
		s.cancelOrder()
		s.suffersOutage(registry.StateCancelled)
		s.rejects("order", registry.Continuation{}, `has called "notify"`)
		s.continues("order", fromEnd, 1)
		s.completesWith("slow")
	}, work.CleanupTimeout(time.Minute))
}

func TestContinue_WaitsForTheCleanupOfAChild(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
		_, err := s.spawnKind(ctx, run, "branch", "branch", work.CleanupTimeout(time.Minute)).Await(ctx)
		return err
	}, func(s *shop) {
		s.handle("branch", refunds)
		s.cancelOrder()
		s.rejects("order", registry.Continuation{}, "Try again")
		s.suffersOutage(registry.StateCancelled)
		s.rejects("order", registry.Continuation{}, "repair it by its ID")
		s.continues("branch", registry.Continuation{From: "charge"}, 0)
		s.continues("order", registry.Continuation{}, 0)
		s.completesWith("charge", "refund", "charge", "slow")
	})
}

func TestContinue_ResumesMoreChildrenThanAnEntryCanName(t *testing.T) {
	slowtest.Mark(t)
	names := make([]string, 1200)
	for i := range names {
		names[i] = fmt.Sprint("card ", i, strings.Repeat(".", 200))
	}
	for _, repair := range []func(s *shop){
		func(s *shop) { s.continues("order", registry.Continuation{}, 1200) },
		func(s *shop) { s.bulk(registry.ProcessListFilter{Kind: "order"}, "1201 []") },
	} {
		runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
			var cards []*work.Future[bool]
			for _, name := range names {
				cards = append(cards, s.spawn(ctx, run, name))
			}
			_, err := work.Settle(ctx, cards...).Await(ctx)
			return err
		}, func(s *shop) {
			s.suffersOutage(registry.StateFailed)
			repair(s)
			s.completesWith(names...)
		})
	}
}

func TestRetention_TreatsATreeAsAWhole(t *testing.T) {
	runShop(t, func(ctx context.Context, s *shop, run *work.Run) error { return s.all(ctx, run, "mail", "late") }, func(s *shop) {
		s.retain("task", time.Minute, time.Minute)
		s.retain("order", shopDay, 7*shopDay)
		s.suffersOutage(registry.StateFailed)
		time.Sleep(6 * shopDay)
		_, err := s.PruneProcesses(s.Context(), uint64(time.Now().UnixMilli()), allTasks)
		s.must(err)
		s.continues("order", registry.Continuation{}, 1)
		s.completesWith("mail", "late")
		time.Sleep(shopDay)
		s.wantDeleted("mail")
	})
}
