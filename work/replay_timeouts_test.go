package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestReplayOrder_TimerThatWinsOnlyAgainstAWithheldOutcomeRestartsTheHandler(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		var winner int
		err := group(ctx, func(ctx context.Context) error {
			_ = s.take(ctx, "prepare", 5*time.Second)
			var wait func()
			winner, wait = race(func() { _ = s.take(ctx, "a", 500*time.Millisecond) }, func() { time.Sleep(time.Second) })
			defer wait()
			return s.do(ctx, fmt.Sprint("book-", winner), nil)
		}, func(ctx context.Context) error {
			time.Sleep(5200 * time.Millisecond)
			return s.take(ctx, "b", time.Second)
		})
		return winner, errors.Join(err, s.shortNap(ctx))
	}, func(s *scenario) {
		s.completes("0")
		s.did("prepare a b book-0")
		s.ran(2, 0)
	})
}

func TestReplayOrder_SlowBranchDoesNotMakeATimeoutFire(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		delay, timedOut := 100*time.Millisecond, false
		if s.run.Attempt() == 2 {
			delay = 2 * time.Second
		}
		err := group(ctx, func(ctx context.Context) error {
			limited, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_ = s.take(limited, "a", 500*time.Millisecond)
			timedOut = limited.Err() != nil
			return s.do(ctx, "act", nil)
		}, func(ctx context.Context) error {
			time.Sleep(delay)
			return s.take(ctx, "b", time.Second)
		})
		return timedOut, errors.Join(err, s.nap(ctx))
	}, func(s *scenario) { s.completes("false") })
}

// timeoutBesideADelay races a step against a timer, and acts under one name. If the other branch is slow,
// the step is withheld until the timer has won.
func timeoutBesideADelay(slow func(script) bool) scenarioHandler {
	return func(ctx context.Context, s script) (any, error) {
		delay, winner := 100*time.Millisecond, 0
		if slow(s) {
			delay = 2 * time.Second
		}
		err := group(ctx, func(ctx context.Context) error {
			var wait func()
			winner, wait = race(func() { _ = s.take(ctx, "a", 500*time.Millisecond) }, func() { time.Sleep(time.Second) })
			defer wait()
			return s.do(ctx, "act", nil)
		}, func(ctx context.Context) error {
			time.Sleep(delay)
			return s.take(ctx, "b", time.Second)
		})
		return winner, errors.Join(err, s.shortNap(ctx))
	}
}

func TestReplayOrder_RecordedCallThatOvertakesAWithheldOutcomeRestartsTheHandler(t *testing.T) {
	t.Run("slow once", func(t *testing.T) {
		playBoth(t, timeoutBesideADelay(func(s script) bool { return s.runs.Load() == 2 }), func(s *scenario) { s.completes("0") })
	})
	t.Run("always slow", func(t *testing.T) {
		play(t, timeoutBesideADelay(script.replaying), func(s *scenario) { s.completes("0") })
	})
}

func TestReplayOrder_SlowReadDoesNotMakeATimeoutFire(t *testing.T) {
	playOwn(t, func(ctx context.Context, s script) (any, error) {
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = s.do(limited, "a", nil)
		return nil, errors.Join(s.do(ctx, fmt.Sprint("late-", limited.Err() != nil), nil), s.shortNap(ctx))
	}, func(s *scenario, r *ownRegistry, _ func()) {
		time.Sleep(2 * time.Second)
		r.delayRead.Store(true)
		s.completes("<nil>")
		s.did("a late-false")
	})
}

func TestReplayOrder_LenientFanOutKeepsItsDeadlinesWithOtherDelays(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		var branches []func(context.Context) error
		run := int(s.runs.Load())
		for i := range 30 {
			branches = append(branches, func(ctx context.Context) error {
				time.Sleep(time.Duration((i+7*(run-1))%30) * 100 * time.Millisecond)
				limited, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
				defer cancel()
				err := s.take(limited, fmt.Sprint(i), 200*time.Millisecond)
				return cmp.Or(err, limited.Err())
			})
		}
		return nil, errors.Join(group(ctx, branches...), s.shortNap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.ran(2, 0)
	})
}

func TestReplayOrder_EarlyWaitDoesNotKeepASemaphore(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		slots := make(chan struct{}, 2)
		limited := func(first, again time.Duration, call func(context.Context) error) func(context.Context) error {
			return func(ctx context.Context) error {
				time.Sleep(map[bool]time.Duration{false: first, true: again}[s.replaying()] * time.Millisecond)
				slots <- struct{}{}
				defer func() { <-slots }()
				return call(ctx)
			}
		}
		return nil, group(ctx,
			limited(1, 3, func(ctx context.Context) error { return s.take(ctx, "a", time.Second) }),
			limited(2, 1, func(ctx context.Context) error { return s.take(ctx, "b", 2*time.Second) }),
			limited(3, 2, s.shortNap))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.logs("replay timed out", 0)
	})
}

func TestReplayOrder_FanOutWithOtherDelaysDoesNotRestart(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		var branches []func(context.Context) error
		for i := range 100 {
			branches = append(branches, func(ctx context.Context) error {
				if s.replaying() {
					time.Sleep(time.Duration(i*37%100) * 10 * time.Millisecond)
				} else {
					time.Sleep(time.Duration(i) * 10 * time.Millisecond)
				}
				return s.take(ctx, fmt.Sprint(i), 20*time.Millisecond)
			})
		}
		return nil, errors.Join(group(ctx, branches...), s.shortNap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		if runs := s.runs.Load(); runs != 2 {
			s.Errorf("the handler ran %d times, want 2", runs)
		}
	})
}

func TestReplayOrder_CallOfAnEarlierRunDoesNotSeemSlower(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.replaying() {
			time.Sleep(10 * time.Second)
		}
		var failure error
		if !s.replaying() {
			failure = errors.New("down")
		}
		return nil, errors.Join(s.do(ctx, "flaky", failure, work.StepBackoff(time.Minute, time.Minute)), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		for _, entry := range s.entries() {
			for _, event := range entry.Events(registry.PastLife{}, nil) {
				if event.Type == journal.Received && event.Path == "flaky" && event.AtMs > 1000 {
					s.Errorf("an instant step seems to have taken %d ms", event.AtMs)
				}
			}
		}
	})
}

func TestReplayOrder_PacedReplayKeepsTheWinnerOfARace(t *testing.T) {
	raced := func(ctx context.Context, s script) (any, error) {
		delay := 100 * time.Millisecond
		if s.replaying() {
			delay = 3 * time.Second
		}
		winner, wait := race(func() {
			time.Sleep(delay)
			_ = s.take(ctx, "quick", time.Millisecond)
		}, func() { _ = s.take(ctx, "slow", time.Second) })
		defer wait()
		return winner, s.do(ctx, fmt.Sprint("book-", winner), nil)
	}
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.replaying() && s.runs.Load() == 2 {
			// A deploy has added a step, which comes while "slow" is overdue.
			go func() {
				time.Sleep(2 * time.Second)
				_ = s.do(ctx, "added", nil)
			}()
		}
		winner, err := raced(ctx, s)
		return winner, errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.completes("0")
		s.did("slow quick book-0")
	})
}

func TestReplayOrder_ShortTimeoutFiresAgain(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_ = s.take(limited, "slow", time.Hour)
		return limited.Err() != nil, s.nap(ctx)
	}, func(s *scenario) { s.completes("true") })
}

func TestReplayOrder_LongTimeoutFiresAgainIfThePathDependsOnIt(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		limited, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		_, _ = work.Do(limited, s.run, "slow", func(context.Context) (bool, error) {
			time.Sleep(30 * time.Second)
			return true, nil
		})
		next := "confirm"
		if limited.Err() != nil {
			next = "refund"
		}
		return next, errors.Join(s.do(ctx, next, nil), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("refund")
		s.did("refund")
	})
}

func TestReplayOrder_LongTimeoutOfALenientJobIsReplayedAtOnce(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		limited, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		code := codeOf(s.take(limited, "slow", time.Hour))
		return code, errors.Join(s.do(ctx, "fallback", nil), s.listen(ctx, "go"))
	}, func(s *scenario) {
		time.Sleep(11 * time.Minute)
		s.signal("go", nil)
		s.finishesWithin(time.Second, "interrupted")
	})
}

func TestReplayOrder_RetriedStepDoesNotRepeatItsTimeout(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "outer", func(ctx context.Context) (string, error) {
			if err := s.takeRegardless(ctx, "upload", 3*time.Second); err != nil {
				return "", err
			}
			return "ok", s.do(ctx, "publish", nil)
		}, work.StepTimeout(2*time.Second), work.StepAttempts(6))
	}, func(s *scenario) { s.completes("ok") })
}

func TestReplayOrder_RetriedHandlerDoesNotRepeatItsTimeout(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err := group(ctx, func(ctx context.Context) error { return s.takeRegardless(ctx, "a", 11*time.Second) },
			func(ctx context.Context) error { return s.takeRegardless(ctx, "b", 12*time.Second) })
		if err != nil {
			return nil, err
		}
		return "ok", s.do(ctx, "publish", nil)
	}, func(s *scenario) { s.completes("ok") }, work.Attempts(6))
}

func TestReplayOrder_RepeatedTimeoutsStayWithinTheAttemptTimeout(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		for i := range 5 {
			ctx := work.Scope(ctx, fmt.Sprint(i))
			limited, cancel := context.WithTimeout(ctx, 20*time.Second)
			_ = s.take(limited, "poll", time.Hour)
			cancel()
			if err := s.nap(ctx); err != nil {
				return nil, err
			}
		}
		return "ok", nil
	}, func(s *scenario) { s.completes("ok") }, work.AttemptTimeout(time.Minute), work.Attempts(3))
}
