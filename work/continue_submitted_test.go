package work_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// submitted runs a task as a child with an ID of the handler's choice. failed means that it did not succeed.
func (s *shop) submitted(ctx context.Context, run *work.Run, name string, opts ...work.Option) (failed bool, err error) {
	if _, err = work.Submit(ctx, s, "task", name, append(opts, work.ID(name))...); err == nil {
		_, err = work.AwaitChild[bool](ctx, run, name)
	}
	_, failed = errors.AsType[*work.Failure](err)
	return failed, err
}

// paysByAnotherChild falls back to an invoice, and then fails for as long as the outage lasts.
func paysByAnotherChild(invoice ...work.Option) shopHandler {
	return func(ctx context.Context, s *shop, run *work.Run) error {
		failed, err := s.submitted(ctx, run, "card", work.CausedBy(run.ID()))
		if failed {
			_, err = s.submitted(ctx, run, "invoice", invoice...)
		}
		if err != nil {
			return err
		}
		return s.outage()
	}
}

func TestContinue_ReplacedChildStaysFailed(t *testing.T) {
	for _, invoice := range [][]work.Option{{work.CausedBy("order")}, nil} {
		runShop(t, paysByAnotherChild(invoice...), func(s *shop) {
			s.suffersOutage(registry.StateFailed)
			s.bulk(allTasks, "0 [{handled 1}]")
			if preview := s.continues("order", registry.Continuation{}, 0); len(preview.Handled) != 1 {
				s.Errorf("the dry run is %+v", preview)
			}
			s.completesWith("invoice")
		})
		runShop(t, paysByAnotherChild(invoice...), func(s *shop) {
			s.suffersOutage(registry.StateFailed)
			s.bulk(registry.ProcessListFilter{Code: "down"}, "1 [{handled 1}]")
			s.completesWith("invoice")
		})
	}
}

func TestContinue_PrunedFallbackChildNeedsAnOperator(t *testing.T) {
	runShop(t, paysByAnotherChild(work.CausedBy("order")), func(s *shop) {
		s.suffersOutage(registry.StateFailed)
		pruneEvenIfNeeded(s.T, s.Registry, registry.ProcessListFilter{IDPrefix: "invoice"})
		s.bulk(allTasks, "0 [{handled 1}]")
		s.rejects("order", registry.Continuation{}, `has called "invoice"`)
	})
}

func TestBulkContinue_BeforeAFailureIsRecordedPaysOnce(t *testing.T) {
	for _, pay := range []shopHandler{
		func(ctx context.Context, s *shop, run *work.Run) error {
			_, err := s.submitted(ctx, run, "late", work.CausedBy(run.ID()))
			return err
		},
		func(ctx context.Context, s *shop, run *work.Run) error { return s.all(ctx, run, "late") },
	} {
		runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
			err := pay(ctx, s, run)
			if err != nil && !errors.Is(err, work.ErrWaiting) {
				return s.step(ctx, run, "invoice", nil)
			}
			return err
		}, func(s *shop) {
			s.afterRead = func(read registry.ProcessRecord) {
				if read.ID == s.id("late") && read.Status.State == registry.StateFailed && !s.back.Swap(true) {
					s.bulk(allTasks, "1 []")
				}
			}
			s.completesWith("late")
		})
	}
}

const shopDay = 24 * time.Hour

func (s *shop) retain(kind string, completed, failed time.Duration) {
	s.must(s.SetRetention(s.Context(), registry.RetentionRule{Kind: kind, CompletedMs: uint64(completed.Milliseconds()), FailedMs: uint64(failed.Milliseconds())}))
}

func (s *shop) wantDeleted(name string) {
	s.Helper()
	if _, err := s.GetProcess(s.Context(), s.id(name)); !errors.Is(err, registry.ErrNotFound) {
		s.Fatalf("%s was not deleted: %v", name, err)
	}
}

func TestContinue_HandledFailureOutlivesItsParent(t *testing.T) {
	for _, pay := range []shopHandler{
		func(ctx context.Context, s *shop, run *work.Run) error {
			_, err := s.submitted(ctx, run, "card", work.CausedBy(run.ID()))
			return err
		},
		func(ctx context.Context, s *shop, run *work.Run) error {
			_, err := s.spawn(ctx, run, "card", work.Detached()).Await(ctx)
			return err
		},
	} {
		runShop(t, func(ctx context.Context, s *shop, run *work.Run) error {
			if err := pay(ctx, s, run); errors.Is(err, work.ErrWaiting) {
				return err
			}
			return errors.Join(s.step(ctx, run, "invoice", nil), s.outage())
		}, func(s *shop) {
			s.retain("", shopDay, 30*shopDay)
			s.retain("order", time.Hour, 7*shopDay)
			s.suffersOutage(registry.StateFailed)
			time.Sleep(8 * shopDay)
			s.wantDeleted("order")
			s.bulk(allTasks, "0 [{handled 1}]")
		})
	}
}

func TestBulkContinue_SkipsACopyOfADeletedJob(t *testing.T) {
	runShop(t, func(context.Context, *shop, *work.Run) error { return nil }, func(s *shop) {
		s.retain("", shopDay, 30*shopDay)
		submit := func(opts ...work.Option) {
			_, err := work.Submit(s.Context(), s, "task", "card", opts...)
			s.must(err)
			s.runFor(time.Minute)
		}
		submit(work.ID("card"))
		time.Sleep(2 * shopDay)
		submit(work.ID("card-retry-1"), work.CausedBy("card"))
		s.back.Store(true)
		submit(work.ID("card-retry-2"), work.CausedBy("card"))
		time.Sleep(29 * shopDay)
		s.wantDeleted("card-retry-2")
		s.bulk(allTasks, "0 [{retried 1}]")
	})
}
