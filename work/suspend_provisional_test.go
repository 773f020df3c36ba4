package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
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

func TestProvisionalSuspension_GoroutineBesideTheHandlersWaitStillMakesItsCall(t *testing.T) {
	pauses := map[string]func(context.Context){
		"select on the context": func(ctx context.Context) { retry.Sleep(ctx, 3*time.Second) },
		"sleep":                 func(context.Context) { time.Sleep(3 * time.Second) },
	}
	for name, pause := range pauses {
		handler := func(ctx context.Context, s script) (any, error) {
			go func() {
				pause(ctx)
				if ctx.Err() == nil {
					_ = s.do(ctx, "request", nil)
				}
			}()
			return nil, s.listen(ctx, "reply")
		}
		requests := func(s *scenario) {
			time.Sleep(2 * time.Minute)
			s.did("request")
			s.signal("reply", nil)
			s.completes("<nil>")
		}
		t.Run(name, func(t *testing.T) { playBoth(t, handler, requests) })
		t.Run(name+" with a deferred cancel", func(t *testing.T) {
			playStrict(t, func(ctx context.Context, s script) (any, error) {
				ctx, cancel := context.WithCancel(ctx)
				defer cancel()
				return handler(ctx, s)
			}, requests)
		})
		t.Run(name+" inside a step", func(t *testing.T) {
			playStrict(t, func(ctx context.Context, s script) (any, error) {
				return work.Do(ctx, s.run, "outer", func(ctx context.Context) (any, error) { return handler(ctx, s) })
			}, requests)
		})
	}
}

func TestProvisionalSuspension_SequentialHandlerReturnsAtOnceAndIsNotReplayed(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return "", nil
		}
		defer s.note("returned")
		ctx = work.Scope(context.WithValue(ctx, placeKey{}, "logger"), "scope")
		_ = s.take(ctx, "a", time.Second)
		child := work.Spawn[string](ctx, s.run, "child", "job", nil)
		_, _ = work.Join(ctx, child).Await(ctx)
		question := work.Question[bool](ctx, s.run, "ok", 24*time.Hour, func(context.Context, uint64) error { return nil })
		_, err := work.Select(ctx, question, work.Timer(ctx, s.run, "timer", 24*time.Hour))
		return nil, cmp.Or(ctx.Err(), err)
	}, func(s *scenario) {
		time.Sleep(5 * time.Second)
		s.did("a returned")
		time.Sleep(time.Hour)
		s.ran(1, 0)
	})
}

func TestProvisionalSuspension_CallThatIsJustLateTwiceStillWakesTheJob(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		delay := 700 * time.Millisecond
		if s.replaying() {
			delay = 5700 * time.Millisecond // just over the replay timeout
		}
		return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "reply") }, func(ctx context.Context) error {
			time.Sleep(delay)
			return s.do(ctx, "request", nil)
		})
	}, func(s *scenario) {
		time.Sleep(2 * time.Minute)
		s.did("request")
	})
}

func TestProvisionalSuspension_BranchThatPollsIsNotReplayedForEachRound(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "abort") }, func(ctx context.Context) error {
			for i := range 20 {
				if err := s.do(work.Scope(ctx, fmt.Sprint(i)), "poll", nil); err != nil {
					return err
				}
				time.Sleep(2 * time.Second)
			}
			return nil
		})
	}, func(s *scenario) {
		time.Sleep(time.Minute)
		s.did(strings.TrimSpace(strings.Repeat("poll ", 20)))
		if runs := s.runs.Load(); runs > 3 { // a lenient job also has its fallback wake
			s.Errorf("the handler ran %d times", runs)
		}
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

func (s *scenario) staysSuspended() {
	s.Helper()
	time.Sleep(time.Hour)
	if runs := s.record().Runs; runs.Attempts > 3 || runs.Parked == nil {
		s.Errorf("after an idle hour the job has %d attempts, and is suspended for %+v", runs.Attempts, runs.Parked)
	}
}

func TestProvisionalSuspension_CleanupsOfBranchesDoNotKeepWakingTheJob(t *testing.T) {
	for _, n := range []int{1, 2} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				var branches []func(context.Context) error
				for i := range n {
					branches = append(branches, func(ctx context.Context) error {
						err := s.listen(ctx, fmt.Sprint("paid", i))
						if err != nil {
							_ = s.do(context.WithoutCancel(ctx), fmt.Sprint("release", i), nil)
						}
						return err
					})
				}
				return "ok", group(ctx, branches...)
			}, func(s *scenario) {
				s.staysSuspended()
				s.signal("paid0", nil)
				s.signal("paid1", nil)
				s.completes("ok")
			})
		})
	}
}

func TestProvisionalSuspension_CleanupOfTheHandlerDoesNotKeepWakingTheJob(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		err := group(ctx, func(ctx context.Context) error { return s.listen(ctx, "paid") })
		if err != nil {
			_ = s.do(context.WithoutCancel(ctx), "release", nil)
			_ = s.do(context.WithoutCancel(ctx), "notify", nil)
		}
		return "ok", err
	}, func(s *scenario) {
		s.staysSuspended()
		s.signal("paid", nil)
		s.completes("ok")
	})
}

func TestProvisionalSuspension_IsNotLimitedByADeadline(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		return "ok", group(ctx, func(ctx context.Context) error { return s.listen(ctx, "a") }, func(ctx context.Context) error { return s.listen(ctx, "b") })
	}, func(s *scenario) {
		s.staysSuspended()
		_ = work.Signal(s.Context(), s.r, "job", "a", nil)
		_ = work.Signal(s.Context(), s.r, "job", "b", nil)
		s.completes("ok")
	}, work.Attempts(3))
}

func TestSuspension_MiddlewareThatCancelsLosesNoBranch(t *testing.T) {
	s := &scenario{options: []work.HandlerOption{work.HandlerVersion(1)}}
	limit := func(ctx context.Context, _ *work.Run, next func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		return next(ctx)
	}
	worktest.Run(t, s.setup(func(ctx context.Context, s script) (any, error) {
		go func() {
			time.Sleep(2 * time.Second)
			if ctx.Err() == nil {
				_ = s.do(ctx, "send", nil)
			}
		}()
		return nil, s.listen(ctx, "reply")
	}), func(t *testing.T, r work.Registry) {
		s.T, s.r = t, r
		submit(t, r, "job", nil)
		time.Sleep(10 * time.Minute)
		s.did("send")
	}, work.WithMiddleware(limit))
}

func TestSuspension_LateCallNearTheAttemptTimeoutDoesNotLoop(t *testing.T) {
	for _, delay := range []time.Duration{9 * time.Second, 15 * time.Second} {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "reply") }, func(ctx context.Context) error {
					time.Sleep(delay)
					return s.do(ctx, "send", nil)
				})
			}, func(s *scenario) {
				time.Sleep(30 * time.Minute)
				if runs := s.record().Runs; runs.Attempts > 30 && runs.LastFailure == nil {
					s.Errorf("%d attempts without a step or a failure", runs.Attempts)
				}
			}, work.AttemptTimeout(10*time.Second))
		})
	}
}

func TestSuspension_EarlierHandlerHasEndedBeforeTheNextBegins(t *testing.T) {
	for _, signalAfter := range []time.Duration{5 * time.Second, 35 * time.Second} {
		t.Run(fmt.Sprint(signalAfter), func(t *testing.T) {
			var directory sync.Map
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				directory.Store("job", true)
				defer func() {
					time.Sleep(10 * time.Millisecond)
					directory.Delete("job")
				}()
				if err := group(ctx, func(ctx context.Context) error { return s.listen(ctx, "go") }); err != nil {
					return nil, err
				}
				return work.Do(ctx, s.run, "render", func(context.Context) (bool, error) {
					time.Sleep(time.Second)
					_, exists := directory.Load("job")
					return exists, nil
				})
			}, func(s *scenario) {
				time.Sleep(signalAfter)
				s.signal("go", nil)
				s.completes("true")
			})
		})
	}
}

func TestSuspension_ShutdownWaitsForTheDeferredFunctionsOfASuspendedHandler(t *testing.T) {
	playOwn(t, func(ctx context.Context, s script) (any, error) {
		defer func() {
			time.Sleep(time.Second)
			s.note("unlocked")
		}()
		return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "go") })
	}, func(s *scenario, _ *ownRegistry, restart func()) {
		time.Sleep(40 * time.Second) // it runs on after its fallback wake
		s.did("unlocked")
		restart()
		s.did("unlocked unlocked")
	})
}

func TestSuspension_BranchThatReportsProgressIsNotLost(t *testing.T) {
	reports := map[string]func(context.Context, script) error{
		"progress": func(_ context.Context, s script) error { return s.run.Progress("sending") },
		"stream": func(ctx context.Context, s script) error {
			_, err := fmt.Fprintln(work.Stream(ctx, s.run, "log"), "sending")
			return err
		},
	}
	for name, report := range reports {
		t.Run(name, func(t *testing.T) {
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				var running sync.WaitGroup
				var sent, replied error
				running.Go(func() {
					time.Sleep(2 * time.Second)
					if sent = report(ctx, s); sent == nil {
						sent = s.do(ctx, "send", nil)
					}
				})
				running.Go(func() { replied = s.listen(ctx, "reply") })
				running.Wait()
				return nil, errors.Join(sent, replied)
			}, func(s *scenario) {
				time.Sleep(10 * time.Minute)
				s.did("send")
			})
		})
	}
}

func TestSuspension_HeartbeatInAGroupDoesNotKeepWakingTheJob(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error { return s.listen(ctx, "reply") }, func(ctx context.Context) error {
			for {
				select {
				case <-ctx.Done():
					return nil
				case <-time.After(10 * time.Second):
					if err := s.run.Progress("alive"); err != nil {
						return err
					}
				}
			}
		})
	}, func(s *scenario) {
		time.Sleep(time.Hour)
		if record := s.record(); record.Runs.Attempts > 3 {
			s.Errorf("%d attempts, and the job is suspended: %v", record.Runs.Attempts, record.Runs.Parked != nil)
		}
	})
}

func TestSuspension_QuietTimeAfterALateCallEndsBeforeTheAttemptTimeout(t *testing.T) {
	for _, delay := range []time.Duration{4 * time.Second, 7 * time.Second} {
		t.Run(fmt.Sprint(delay), func(t *testing.T) {
			handler := func(ctx context.Context, s script) (any, error) {
				return "done", group(ctx, s.nap, func(ctx context.Context) error {
					time.Sleep(delay)
					return s.do(ctx, "send", nil)
				})
			}
			mode := play
			if delay > 5*time.Second { // a lenient job would need two passes in one attempt
				mode = playStrict
			}
			mode(t, handler, func(s *scenario) { s.completes("done") }, work.AttemptTimeout(10*time.Second), work.Attempts(1))
		})
	}
}
