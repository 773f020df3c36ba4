package work_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// slowToStop is a step whose first run hangs until its context is done, and then needs a moment to return.
func (s script) slowToStop(ctx context.Context, name string) error {
	_, err := work.Do(ctx, s.run, name, func(ctx context.Context) (any, error) {
		if s.note(name) > 1 {
			return nil, nil
		}
		<-ctx.Done()
		time.Sleep(300 * time.Millisecond)
		return nil, ctx.Err()
	})
	return err
}

// besideACall runs a branch while another makes a call after 1.1 s, and waits for both.
func (s script) besideACall(ctx context.Context, branch func() error) error {
	var running sync.WaitGroup
	var sibling error
	running.Go(func() {
		time.Sleep(1100 * time.Millisecond)
		sibling = s.do(ctx, "c", nil)
	})
	err := branch()
	running.Wait()
	return errors.Join(err, sibling)
}

func TestLeftStep_TimeoutThatTheHandlerReturnsIsRetried(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return "done", s.besideACall(ctx, func() error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return s.slowToStop(ctx, "a")
		})
	}, func(s *scenario) {
		s.completes("done")
		s.did("a c a")
	}, work.Attempts(5))
}

func TestLeftStep_RetriedOuterStepRunsItAgain(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "outer", func(ctx context.Context) (string, error) {
			return "done", s.besideACall(ctx, func() error {
				ctx, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				return s.slowToStop(ctx, "a")
			})
		})
	}, func(s *scenario) {
		s.completes("done")
		s.did("a c a")
	}, work.Attempts(5))
}

func TestLeftStep_GroupThatFailsOnceIsRetried(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return "done", s.besideACall(ctx, func() error {
			return group(ctx, func(ctx context.Context) error { return s.slowToStop(ctx, "a") }, func(context.Context) error {
				time.Sleep(time.Second)
				if s.run.Attempt() == 1 {
					return errors.New("the database is down")
				}
				return nil
			})
		})
	}, func(s *scenario) { s.completes("done") })
}

func TestLeftStep_DoesNotStartAgainAfterAKill(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		go func() { _ = s.takeRegardless(limited, "charge", 10*time.Second) }()
		<-limited.Done()
		if err := s.do(ctx, "refund", nil); err != nil {
			return nil, err
		}
		if !s.replaying() {
			s.run.Lease().Close() // as if the worker had died
		}
		return "ok", s.nap(ctx)
	}
	playBoth(t, handler, func(s *scenario) {
		s.completes("ok")
		s.did("charge refund")
	})
}

func TestLeftStep_DoesNotStartAgainIfItIsCalledFirst(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		loser, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			time.Sleep(time.Millisecond)
			_ = s.takeRegardless(loser, "slow", 10*time.Second)
		}()
		if s.replaying() {
			time.Sleep(2 * time.Millisecond)
		}
		if err := s.take(ctx, "fast", time.Second); err != nil {
			return nil, err
		}
		cancel()
		if err := s.do(ctx, "book", nil); err != nil {
			return nil, err
		}
		if !s.replaying() {
			s.run.Lease().Close() // as if the worker had died
		}
		return "ok", s.nap(ctx)
	}
	playBoth(t, handler, func(s *scenario) {
		s.completes("ok")
		s.did("fast slow book")
	})
}
