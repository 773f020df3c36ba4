package work_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

func TestStepBackoff_ConcurrentBackoffsOfACleanupCountOnce(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		check(s.T, work.Cancel(ctx, s.r, "job", "enough"))
		<-ctx.Done()
		flaky := func(name string) func(context.Context) error {
			return func(ctx context.Context) error {
				_, err := work.Do(ctx, s.run, name, func(context.Context) (any, error) {
					if s.note(name) == 1 {
						return nil, work.Retry(20*time.Second, nil)
					}
					return nil, nil
				})
				return err
			}
		}
		cleanup := context.WithoutCancel(ctx)
		if err := s.asGroup(cleanup, flaky("hotel"), flaky("flight"), flaky("car")); err != nil {
			return nil, err
		}
		if err := flaky("refund")(cleanup); err != nil {
			return nil, err
		}
		return nil, ctx.Err()
	}, func(s *scenario) {
		s.fails("", "cancelled: enough")
		if runs := s.note("refund") - 1; runs != 2 {
			s.Errorf("the refund ran %d times, want a retry", runs)
		}
	})
}
