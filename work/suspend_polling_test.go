package work_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
)

// pollUntil checks a condition in a step, with durable timers in between.
func (s script) pollUntil(ctx context.Context, done func() bool) error {
	for i := range 100 {
		ctx := work.Scope(ctx, fmt.Sprint(i))
		if over, err := work.Do(ctx, s.run, "check", func(context.Context) (bool, error) { return done(), nil }); over || err != nil {
			return err
		}
		if _, err := work.Timer(ctx, s.run, "pause", 2*time.Second).Await(ctx); err != nil {
			return err
		}
	}
	return work.Fail("starved", fmt.Errorf("still polling in attempt %d", s.run.Attempt()))
}

func (s *scenario) addWorkers(count int, handler scenarioHandler) (stop func()) {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	for range count {
		w := work.NewWorker(s.r, work.WithLogger(slog.New(slog.DiscardHandler)))
		s.setup(handler)(w)
		running.Go(func() { _ = w.Run(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

func TestSuspension_PollingDoesNotStarveASlowBranch(t *testing.T) {
	for _, c := range []struct {
		delay        time.Duration
		heedsContext bool
		workers      int
	}{
		{4 * time.Second, false, 1},
		{2200 * time.Millisecond, false, 1}, // the call looks like a reaction to the next attempt
		{45 * time.Second, false, 3},
		{4 * time.Second, true, 3},
	} {
		for _, grouped := range []bool{true, false} {
			handler := func(ctx context.Context, s script) (any, error) {
				send := func(ctx context.Context) error {
					if !c.heedsContext {
						time.Sleep(c.delay)
					} else if !retry.Sleep(ctx, c.delay) {
						return ctx.Err()
					}
					_, err := work.Do(ctx, s.run, "send", func(context.Context) (int, error) {
						s.deployed.Store(true)
						return s.note("send"), nil
					})
					return err
				}
				poll := func(ctx context.Context) error { return s.pollUntil(ctx, s.deployed.Load) }
				if grouped {
					return nil, group(ctx, send, poll)
				}
				sent := make(chan error, 1)
				go func() { sent <- send(ctx) }()
				if err := poll(ctx); err != nil {
					return nil, err
				}
				return nil, <-sent
			}
			t.Run(fmt.Sprint(c, grouped), func(t *testing.T) {
				playBoth(t, handler, func(s *scenario) {
					defer time.Sleep(c.delay) // for the goroutines of earlier attempts
					defer s.addWorkers(c.workers-1, handler)()
					s.completes("<nil>")
					s.did("send")
				})
			})
		}
	}
}

func TestSuspension_SequentialHandlerIsSuspendedForEveryPoll(t *testing.T) {
	var polls atomic.Int64
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return nil, s.pollUntil(ctx, func() bool { return polls.Add(1)%20 == 0 })
	}, func(s *scenario) {
		s.completes("<nil>")
		s.ran(20, 0)
	})
}

func TestSuspension_PollingBranchStaysWithinItsTimeouts(t *testing.T) {
	for _, c := range []struct{ deadline, attempt time.Duration }{{3 * time.Second, time.Hour}, {time.Hour, 3 * time.Second}} {
		var polls atomic.Int64
		play(t, func(ctx context.Context, s script) (any, error) {
			ctx, cancel := context.WithTimeout(ctx, c.deadline)
			defer cancel()
			return nil, group(ctx, func(ctx context.Context) error {
				return s.pollUntil(ctx, func() bool { return polls.Add(1) == 20 })
			})
		}, func(s *scenario) { s.completes("<nil>") }, work.Attempts(1), work.AttemptTimeout(c.attempt))
	}
}

func TestSuspension_PollingAfterALateCallFreesTheSlot(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error {
			time.Sleep(1800 * time.Millisecond)
			return s.do(ctx, "send", nil)
		}, func(ctx context.Context) error {
			return s.pollUntil(ctx, func() bool { return s.run.Attempt() > 2 })
		})
	}, func(s *scenario) { s.completes("<nil>") })
}
