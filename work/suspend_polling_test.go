package work_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// pollWith checks a condition in a step, with pauses in between.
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

// playInOneSlot has children that take two seconds.
func playInOneSlot(t *testing.T, handler scenarioHandler, test func(s *scenario)) {
	s := new(scenario)
	worktest.Run(t, func(w *work.Worker) {
		s.setup(handler)(w)
		work.Handle(w, "child", func(context.Context, *work.Run, any) (any, error) {
			time.Sleep(2 * time.Second)
			return nil, nil
		})
	}, func(t *testing.T, r work.Registry) {
		s.T, s.r = t, r
		submit(t, r, "job", nil)
		test(s)
	}, work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
}

func (s script) runChild(ctx context.Context) error {
	_, err := work.Spawn[any](ctx, s.run, "child", "child", nil).Await(ctx)
	return err
}

func (s script) pauseBetweenPolls(ctx context.Context) error {
	_, err := work.Timer(ctx, s.run, "pause", 2*time.Second).Await(ctx)
	return err
}

func TestSuspension_PollingDoesNotStarveASlowBranch(t *testing.T) {
	for name, pause := range map[string]func(script, context.Context) error{"timers": script.pauseBetweenPolls, "children": script.runChild} {
		t.Run(name, func(t *testing.T) {
			playInOneSlot(t, func(ctx context.Context, s script) (any, error) {
				return nil, s.inBranches(ctx, func(ctx context.Context) error {
					_, err := work.Do(ctx, s.run, "send", s.slow("send", 25*time.Second))
					s.deployed.Store(true)
					return err
				}, func(ctx context.Context) error {
					return s.pollWith(ctx, s.deployed.Load, func(ctx context.Context) error { return pause(s, ctx) })
				})
			}, func(s *scenario) {
				s.completes("<nil>")
				s.did("send")
			})
		})
	}
}

func TestSuspension_WaitingBranchesLeaveTheSlotToChildren(t *testing.T) {
	playInOneSlot(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.inBranches(ctx, func(ctx context.Context) error {
			_, err := work.Map(ctx, s.run, "all", make([]int, 20), 1, func(ctx context.Context, _ int) (any, error) {
				return nil, s.runChild(ctx)
			})
			return err
		})
	}, func(s *scenario) {
		began := time.Now()
		s.completes("<nil>")
		if took := time.Since(began); took > 54*time.Second {
			s.Errorf("20 children took %v, want about 2.5 s each", took)
		}
	})
}

func TestSuspension_SequentialHandlerIsSuspendedForEveryPoll(t *testing.T) {
	var polls atomic.Int64
	play(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return nil, s.pollWith(ctx, func() bool { return polls.Add(1) == 20 }, s.pauseBetweenPolls)
	}, func(s *scenario) {
		s.completes("<nil>")
		s.ran(20, 0)
	})
}
