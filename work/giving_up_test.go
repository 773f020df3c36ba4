package work_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestTimeout_NoStepBeginsAfterIt(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, errors.Join(s.take(ctx, "slow", 2*time.Second), s.do(ctx, "late", nil))
	}, func(s *scenario) {
		s.signal("stop", true)
		s.fails(registry.FailureTimeout, "")
		s.did("slow")
		s.logs("job attempt timed out", 1)
		s.warns(`unread signals, which no other job gets: ["stop"]`)
	}, work.Timeout(time.Second))
}

func TestCancel_WarnsOfAStepOutsideACleanup(t *testing.T) {
	for name, cleanupContext := range map[string]func(context.Context) context.Context{
		"canceled context": func(ctx context.Context) context.Context { return ctx },
		"WithoutCancel":    context.WithoutCancel,
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				err := s.take(ctx, "provision", time.Hour)
				return nil, errors.Join(err, s.do(cleanupContext(ctx), "teardown", nil))
			}, func(s *scenario) {
				time.Sleep(time.Minute)
				s.cancel()
				s.isCanceled()
				if warnings := s.record().Runs.Warnings; len(warnings) != map[string]int{"canceled context": 1}[name] {
					s.Errorf("the warnings are %q", warnings)
				} else if len(warnings) > 0 {
					s.warns("step 'teardown' did not start")
				}
			})
		})
	}
}

func TestTimeout_CountsFromTheFirstGeneration(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if err := s.take(ctx, "turn", 2*time.Second); err != nil {
			return nil, err
		}
		if len(s.run.Process().PastLives) == 0 {
			return nil, work.ContinueAsNew(ctx, s.run, nil)
		}
		return nil, s.do(ctx, "late", nil)
	}, func(s *scenario) {
		s.fails(registry.FailureTimeout, "")
		s.did("turn turn")
	}, work.Timeout(3*time.Second))
}

func TestCancel_DoesNotWarnOfTheItemsOfAMap(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Map(ctx, s.run, "items", []int{1, 2, 3}, 1, func(ctx context.Context, _ int) (any, error) {
			return nil, s.take(ctx, "item", time.Hour)
		})
	}, func(s *scenario) {
		time.Sleep(time.Minute)
		s.cancel()
		s.isCanceled()
		if warnings := s.record().Runs.Warnings; len(warnings) > 0 {
			s.Errorf("the warnings are %q", warnings)
		}
	})
}
