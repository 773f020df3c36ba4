package work_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// restartBeside runs a step in a replay that restarts, because it has withheld an outcome beyond its timeout.
func restartBeside(step func(context.Context, script) (string, error)) scenarioHandler {
	return func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error {
			_, err := work.Do(ctx, s.run, "upload", func(ctx context.Context) (string, error) {
				if s.run.Attempt() == 1 {
					return "", work.Snooze(20 * time.Second)
				}
				return step(ctx, s)
			})
			return err
		}, func(ctx context.Context) error {
			time.Sleep(2 * time.Second)
			return s.do(ctx, "audit", nil)
		}, func(ctx context.Context) error {
			if err := s.take(ctx, "prepare", 1800*time.Millisecond); err != nil {
				return err
			}
			limited, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if err := s.take(limited, "quote", 500*time.Millisecond); err != nil {
				return err
			}
			return s.do(ctx, "book", nil)
		})
	}
}

func TestRestart_LetsARunningStepFinish(t *testing.T) {
	playBoth(t, restartBeside(func(ctx context.Context, s script) (string, error) {
		return s.slow("upload", 30*time.Second)(ctx)
	}), func(s *scenario) {
		s.completes("<nil>")
		s.didInAnyOrder("audit book prepare quote upload")
		if runs := s.runs.Load(); runs != 3 {
			s.Errorf("the handler ran %d times, want one replay and one restart", runs)
		}
	})
}

func TestRestart_CancelsAStepThatDoesNotFinish(t *testing.T) {
	playBoth(t, restartBeside(func(ctx context.Context, s script) (string, error) {
		if s.note("upload") == 1 {
			<-ctx.Done()
		}
		return "", ctx.Err()
	}), func(s *scenario) { s.completes("<nil>") }, work.Attempts(1), work.AttemptTimeout(30*time.Second))
}
