package work_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestProvisionalSuspension_IsConfirmedWithoutAReplay(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) { return nil, s.listen(ctx, "go") }, func(s *scenario) {
		if parked := s.suspends().Parked; !parked.Provisional {
			s.Error("the suspension is not provisional")
		}
		time.Sleep(time.Hour)
		s.ran(1, 0)
	})
}

func TestProvisionalSuspension_LateCallWakesTheJob(t *testing.T) {
	// The second delay outlasts the confirmation.
	for _, delay := range []time.Duration{3 * time.Second, time.Minute} {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			var leaked sync.WaitGroup
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				leaked.Go(func() {
					time.Sleep(delay)
					_ = s.do(ctx, "request", nil)
				})
				return nil, s.listen(ctx, "reply")
			}, func(s *scenario) {
				time.Sleep(5 * time.Minute)
				s.did("request")
				s.ran(2, 0)
				leaked.Wait()
			})
		})
	}
}

func TestProvisionalSuspension_BranchThatHeedsItsContextStillMakesItsCall(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "reply") }, func(ctx context.Context) error {
			if !retry.Sleep(ctx, 14*time.Second) {
				return ctx.Err()
			}
			return s.do(ctx, "request", nil)
		})
	}, func(s *scenario) {
		s.suspends() // without waiting for the branch
		time.Sleep(2 * time.Minute)
		s.did("request")
		s.signal("reply", nil)
		s.completes("<nil>")
	})
}

func TestProvisionalSuspension_NativeTimerThatEndsAWaitWakesTheJob(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		waiting, stop := context.WithCancel(ctx)
		winner, wait := race(func() { _ = s.listen(waiting, "reply") }, func() { time.Sleep(3 * time.Second) })
		stop()
		wait()
		return winner, nil
	}, func(s *scenario) { s.completes("1") })
}

func TestProvisionalSuspension_ReactionWakesTheJobOnlyOnce(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		go func() {
			<-ctx.Done()
			time.Sleep(time.Millisecond)
			_ = s.do(context.WithoutCancel(ctx), "release", nil)
		}()
		return nil, s.listen(ctx, "reply")
	}, func(s *scenario) {
		time.Sleep(time.Hour)
		s.did("")
		s.ran(2, 0)
	})
}

func TestProvisionalSuspension_ReplayUnwindsTheEarlierHandler(t *testing.T) {
	lock := make(chan struct{}, 1)
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		select {
		case lock <- struct{}{}:
			defer func() { <-lock }()
		default:
			time.Sleep(time.Second)
			if len(lock) > 0 {
				return nil, work.Fail("locked", errors.New("the suspended handler still has the lock"))
			}
		}
		return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "reply") })
	}, func(s *scenario) {
		s.suspends()
		s.signal("reply", nil)
		s.completes("<nil>")
	})
}

func TestSuspension_WarnsOfAStepThatWorksBesideItsWait(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "outer", func(ctx context.Context) (any, error) { return nil, group(ctx, s.nap) })
	}, func(s *scenario) {
		s.completes("<nil>")
		s.logs("put its own work into an inner step", 1)
	})
}
