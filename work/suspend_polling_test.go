package work_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// pollUntil checks a condition in a step, with durable timers in between.
func (s script) pollUntil(ctx context.Context, done func() bool) error {
	return s.pollWith(ctx, done, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // it must not limit the time for all polls
		defer cancel()
		_, err := work.Timer(ctx, s.run, "pause", 2*time.Second).Await(ctx)
		return err
	})
}

func (s script) pollWith(ctx context.Context, done func() bool, pause func(context.Context) error) error {
	for i := range 100 {
		ctx := work.Scope(ctx, fmt.Sprint(i))
		if over, err := work.Do(ctx, s.run, "check", func(context.Context) (bool, error) { return done(), nil }); over || err != nil {
			return err
		}
		if err := pause(ctx); err != nil {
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

// sendAfter is a branch that is slow outside steps, and gives up with its context.
func (s script) sendAfter(ctx context.Context, d time.Duration) error {
	time.Sleep(d)
	if err := ctx.Err(); err != nil {
		return err
	}
	_, err := work.Do(ctx, s.run, "send", func(context.Context) (int, error) {
		s.deployed.Store(true)
		return s.note("send"), nil
	})
	return err
}

// beside runs own on the caller's goroutine, and other on a new one.
func beside(ctx context.Context, other, own func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- other(ctx) }()
	if err := own(ctx); err != nil {
		return err
	}
	return <-done
}

func TestSuspension_PollingDoesNotStarveASlowBranch(t *testing.T) {
	slowtest.Mark(t)
	for shape, delay := range map[string]time.Duration{
		"group": 2200 * time.Millisecond, "handler polls": 25 * time.Second, "handler is slow": 4 * time.Second, "ignores its context": 4 * time.Second,
	} {
		handler := func(ctx context.Context, s script) (any, error) {
			send := func(ctx context.Context) error { return s.sendAfter(ctx, delay) }
			poll := func(ctx context.Context) error { return s.pollUntil(ctx, s.deployed.Load) }
			switch shape {
			case "group":
				return nil, group(ctx, send, poll)
			case "handler polls":
				return nil, beside(ctx, send, poll)
			case "handler is slow":
				return nil, beside(ctx, poll, send)
			}
			return nil, beside(ctx, func(ctx context.Context) error { return send(context.WithoutCancel(ctx)) }, poll)
		}
		t.Run(shape, func(t *testing.T) {
			playBoth(t, handler, func(s *scenario) {
				defer time.Sleep(delay) // for the goroutines of earlier attempts
				defer s.addWorkers(2, handler)()
				s.completes("<nil>")
				s.did("send")
			})
		})
	}
}

func TestSuspension_SignalsDoNotStarveASlowBranch(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		send := func(ctx context.Context) error { return s.sendAfter(ctx, 4*time.Second) }
		return nil, beside(ctx, send, func(ctx context.Context) error {
			return s.pollWith(ctx, s.deployed.Load, func(ctx context.Context) error { return s.listen(ctx, "tick") })
		})
	}, func(s *scenario) {
		for range 25 {
			time.Sleep(2 * time.Second)
			_ = work.Signal(s.Context(), s.r, "job", "tick", nil) // the job may have finished
		}
		s.completes("<nil>")
		s.did("send")
	})
}

func TestSuspension_PollingDoesNotStarveAGoroutineOfAPool(t *testing.T) {
	var pool chan func()
	new(scenario).playInOneSlot(t, func(ctx context.Context, s script) (any, error) {
		pool <- func() { _ = s.sendAfter(ctx, 300*time.Millisecond) }
		return nil, s.pollUntil(ctx, s.deployed.Load)
	}, func(s *scenario) {
		pool = make(chan func())
		defer time.Sleep(time.Second)
		defer close(pool)
		go func() {
			for task := range pool {
				task()
			}
		}()
		submit(s.T, s.r, "job", nil)
		s.completes("<nil>")
	})
}

// playInOneSlot leaves it to the test to submit the job. A child takes two seconds.
func (s *scenario) playInOneSlot(t *testing.T, handler scenarioHandler, test func(s *scenario)) {
	worktest.Run(t, func(w *work.Worker) {
		s.setup(handler)(w)
		work.Handle(w, "child", func(context.Context, *work.Run, any) (any, error) {
			time.Sleep(2 * time.Second)
			return nil, nil
		})
	}, func(t *testing.T, r work.Registry) {
		s.T, s.r = t, r
		test(s)
	}, work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
}

func (s script) runChild(ctx context.Context) error {
	_, err := work.Spawn[any](ctx, s.run, "child", "child", nil).Await(ctx)
	return err
}

func TestSuspension_ChildrenDoNotStarveASlowBranch(t *testing.T) {
	new(scenario).playInOneSlot(t, func(ctx context.Context, s script) (any, error) {
		send := func(ctx context.Context) error { return s.sendAfter(ctx, 4*time.Second) }
		return nil, beside(ctx, send, func(ctx context.Context) error { return s.pollWith(ctx, s.deployed.Load, s.runChild) })
	}, func(s *scenario) {
		defer time.Sleep(4 * time.Second)
		submit(s.T, s.r, "job", nil)
		s.completes("<nil>")
		s.did("send")
	})
}

func TestSuspension_WaitingBranchesLeaveTheSlotToChildren(t *testing.T) {
	new(scenario).playInOneSlot(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error {
			_, err := work.Map(ctx, s.run, "all", make([]int, 20), 1, func(ctx context.Context, _ int) (any, error) {
				return nil, s.runChild(ctx)
			})
			return err
		})
	}, func(s *scenario) {
		began := time.Now()
		submit(s.T, s.r, "job", nil)
		s.completes("<nil>")
		if took := time.Since(began); took > 54*time.Second {
			s.Errorf("20 children took %v, want about 2.5 s each", took)
		}
	})
}

// idle is a goroutine that never makes a call.
func idle(ctx context.Context) { <-ctx.Done() }

func TestSuspension_ShutdownDoesNotWaitForASlowBranch(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "other", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
	}, func(t *testing.T, r work.Registry) {
		s := &scenario{T: t, r: r}
		stop := s.addWorkers(1, func(ctx context.Context, s script) (any, error) {
			go idle(ctx)
			return nil, s.pollUntil(ctx, s.deployed.Load)
		})
		submit(t, r, "job", nil)
		for s.runs.Load() < 16 {
			time.Sleep(time.Second)
		}
		began := time.Now()
		stop()
		if took := time.Since(began); took > time.Second {
			t.Errorf("the shutdown took %v", took)
		}
	})
}

func TestSuspension_PollingLeavesTimeForTheNextStep(t *testing.T) {
	var polls atomic.Int64
	play(t, func(ctx context.Context, s script) (any, error) {
		go idle(ctx)
		return nil, s.pollUntil(ctx, func() bool {
			time.Sleep(6 * time.Second)
			return polls.Add(1) == 20
		})
	}, func(s *scenario) { s.completes("<nil>") }, work.Attempts(1), work.AttemptTimeout(10*time.Second))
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
			go idle(ctx)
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
