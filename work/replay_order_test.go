package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// take runs a step that has its effect and then takes a while.
func (s script) take(ctx context.Context, name string, d time.Duration) error {
	_, err := work.Do(ctx, s.run, name, s.slow(name, d))
	return err
}

// takeRegardless is take for a step that ignores its context.
func (s script) takeRegardless(ctx context.Context, name string, d time.Duration) error {
	_, err := work.Do(ctx, s.run, name, func(context.Context) (string, error) { return s.slow(name, d)(context.Background()) })
	return err
}

func (s script) replaying() bool { return s.run.Attempt() > 1 }

// race returns the index of the branch that returns first, and a function that waits for the others.
func race(branches ...func()) (winner int, wait func()) {
	finished := make(chan int, len(branches))
	var running sync.WaitGroup
	for i, branch := range branches {
		running.Go(func() {
			branch()
			finished <- i
		})
	}
	return <-finished, running.Wait
}

// bookWinner acts on the winner of a race, and is then replayed.
func (s script) bookWinner(ctx context.Context, branches ...func()) (any, error) {
	winner, wait := race(branches...)
	err := s.take(ctx, fmt.Sprint("book-", winner), 20*time.Second)
	wait()
	return winner, errors.Join(err, s.nap(ctx))
}

func (s *scenario) entries() (entries []*journal.Entry) {
	s.Helper()
	events, err := registry.Collect(s.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return s.r.EventsAfter(ctx, "job", 0, page)
	})
	check(s.T, err)
	for i := range events {
		if entry := journal.Parse(&events[i]); entry != nil {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (s *scenario) notes() (count int) {
	for _, entry := range s.entries() {
		if entry.Kind == journal.KindTrace {
			count++
		}
	}
	return count
}

// finishesWithin checks how long the job takes from now.
func (s *scenario) finishesWithin(d time.Duration, result string) {
	s.Helper()
	began := time.Now()
	s.completes(result)
	if took := time.Since(began); took > d {
		s.Errorf("the job took %v, want at most %v", took, d)
	}
}

func TestReplayOrder_RaceKeepsItsWinner(t *testing.T) {
	for name, winner := range map[string]func(context.Context, script){
		"delay before the step": func(ctx context.Context, s script) {
			time.Sleep(time.Second)
			_ = s.take(ctx, "a", time.Second)
		},
		"delay after the step": func(ctx context.Context, s script) {
			_ = s.take(ctx, "a", time.Second)
			time.Sleep(8 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				return s.bookWinner(ctx, func() { winner(ctx, s) }, func() {
					time.Sleep(time.Millisecond)
					_ = s.take(ctx, "b", 10*time.Second)
				})
			}, func(s *scenario) {
				s.completes("0")
				s.ran(2, 0)
				if slices.Contains(s.effects, "book-1") {
					s.Errorf("both offers were booked: %v", s.effects)
				}
			})
		})
	}
}

func TestReplayOrder_GroupWithASlowBranchReportsTheFirstFailure(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		fail := func(name string, after, unwinding time.Duration) func(context.Context) error {
			return func(ctx context.Context) error {
				defer time.Sleep(unwinding)
				_, err := work.Do(ctx, s.run, name, func(context.Context) (any, error) {
					time.Sleep(after)
					return nil, work.Fail(name, nil)
				})
				return err
			}
		}
		first := group(ctx, fail("first", time.Second, 30*time.Millisecond), fail("second", time.Second+time.Millisecond, 0))
		return nil, errors.Join(s.do(ctx, "after "+codeOf(first), nil), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.did("after first")
	})
}

func TestReplayOrder_RaceInsideARetriedStepKeepsItsWinner(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "outer", func(ctx context.Context) (int, error) {
			winner, wait := race(func() {
				_ = s.take(ctx, "a", time.Second)
				time.Sleep(time.Second)
			}, func() {
				time.Sleep(time.Millisecond)
				_ = s.take(ctx, "b", 3*time.Second)
			})
			_ = s.take(ctx, fmt.Sprint("book-", winner), 5*time.Second)
			wait()
			if s.note("end") == 1 {
				return 0, errors.New("once more")
			}
			return winner, nil
		})
	}, func(s *scenario) {
		s.completes("0")
		s.did("a b book-0 end end")
	})
}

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
			for _, event := range entry.Events(0, nil) {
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

func TestReplayOrder_SequentialHandlerWritesNothingExtra(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, errors.Join(s.take(ctx, "a", time.Second), s.do(ctx, "b", nil), s.nap(ctx), s.do(ctx, "c", nil))
	}, func(s *scenario) {
		s.completes("<nil>")
		if entries := len(s.entries()); entries != 5 {
			s.Errorf("the journal has %d entries, want 5", entries)
		}
	})
}

func TestReplayOrder_OnlyStrictJobsStoreTheStartOfOverlappingSteps(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error { return s.take(ctx, "a", time.Minute) }, func(ctx context.Context) error {
			time.Sleep(time.Millisecond)
			return s.take(ctx, "b", time.Minute)
		})
	}, func(s *scenario) {
		time.Sleep(time.Second)
		s.did("a b")
		if notes := s.notes(); notes != len(s.options) {
			s.Errorf("the journal has %d notes while the steps run, want %d", notes, len(s.options))
		}
		s.completes("<nil>")
	})
}

func TestReplayOrder_LenientJobMayChangeItsOrder(t *testing.T) {
	names := strings.Fields("a b c d e f")
	shuffled := func(s script) []string {
		if s.replaying() {
			return strings.Fields("f c e a d b")
		}
		return names
	}
	for name, steps := range map[string]func(context.Context, script){
		"a map": func(ctx context.Context, s script) {
			for _, name := range shuffled(s) {
				_ = s.take(ctx, name, time.Second)
			}
		},
		"a semaphore": func(ctx context.Context, s script) {
			var running sync.WaitGroup
			slots := make(chan struct{}, 2)
			for _, name := range shuffled(s) {
				slots <- struct{}{}
				running.Go(func() {
					_ = s.take(ctx, name, time.Second+time.Duration(name[0])*time.Millisecond)
					<-slots
				})
			}
			running.Wait()
		},
		"a removed step": func(ctx context.Context, s script) {
			for _, name := range names {
				if name != "c" && name != "f" || !s.replaying() {
					_ = s.take(ctx, name, time.Second)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				steps(ctx, s)
				return nil, s.listen(ctx, "go")
			}, func(s *scenario) {
				s.suspends()
				s.signal("go", nil)
				s.finishesWithin(time.Second, "<nil>")
				if len(s.effects) != len(names) {
					s.Errorf("the effects are %v, want each once", s.effects)
				}
				s.logs("replay timed out", 0)
			})
		})
	}
}

func TestReplayOrder_RemovedParallelStepDelaysOnlyOneReplay(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		err := group(ctx, func(ctx context.Context) error { return s.take(ctx, "a", time.Second) }, func(ctx context.Context) error {
			if s.deployed.Load() {
				return nil
			}
			return s.take(ctx, "audit", 2*time.Second)
		})
		return nil, errors.Join(err, s.listen(ctx, "go"))
	}, func(s *scenario) {
		_, err := work.Submit(s.Context(), s.r, "job", nil, work.ID("other"))
		check(s.T, err)
		s.suspends()
		s.deployed.Store(true)
		s.signal("go", nil)
		s.completes("<nil>")
		s.warns(`stopped waiting for the recorded call "audit"`)

		check(s.T, work.Signal(s.Context(), s.r, "other", "go", nil))
		began := time.Now()
		_, err = work.Await[any](s.Context(), s.r, "other")
		if took := time.Since(began); err != nil || took > time.Second {
			s.Errorf("the second job took %v and ended with %v", took, err)
		}
		s.logs("replay timed out", 1)
	})
}

func TestReplayOrder_WaitsRaceByTheTimeOfReadiness(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		timer, signal := work.Timer(ctx, s.run, "deadline", time.Minute), work.OnSignal[any](ctx, s.run, "reply")
		if err := s.listen(ctx, "go"); err != nil {
			return nil, err
		}
		winner, wait := race(func() { _, _ = timer.Await(ctx) }, func() {
			time.Sleep(time.Millisecond)
			_, _ = signal.Await(ctx)
		})
		wait()
		return winner, nil
	}, func(s *scenario) {
		s.suspends()
		s.signal("reply", nil)
		time.Sleep(2 * time.Minute)
		s.signal("go", nil)
		s.completes("1")
	})
}

func TestSelect_MemberThatWonBeforeGoesByItsTime(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		late, early := work.OnSignal[any](ctx, s.run, "late"), work.OnSignal[any](ctx, s.run, "early")
		deadline := work.Timer(ctx, s.run, "deadline", time.Minute)
		first, _ := work.Select(ctx, late, deadline)
		second, err := work.Select(ctx, early, deadline)
		return fmt.Sprint(first == deadline, second == early), err
	}, func(s *scenario) {
		s.suspends()
		s.signal("early", nil)
		s.completes("true true")
	})
}

func TestMap_RunsEveryItemWithinItsLimit(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		began := time.Now()
		doubled, err := work.Map(ctx, s.run, "double", []int{1, 2, 3, 4, 5}, 2, func(ctx context.Context, n int) (int, error) {
			return work.Do(ctx, s.run, "call", func(context.Context) (int, error) {
				s.note(fmt.Sprint(n, "@", time.Since(began).Round(time.Second)))
				time.Sleep(time.Duration(n) * time.Second)
				if n%2 == 0 {
					return 0, work.Fail(fmt.Sprint("even-", n), errors.New("no"))
				}
				return 2 * n, nil
			})
		})
		return fmt.Sprint(doubled, " ", codeOf(err)), s.nap(ctx)
	}, func(s *scenario) {
		s.completes("[2 0 6 0 10] even-2")
		slices.Sort(s.effects)
		s.did("1@0s 2@0s 3@1s 4@2s 5@4s")
		s.ran(2, 0)
	})
}

func TestMap_OneContinueRunsAllFailedItemsAgain(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "m", []string{"a", "b", "c"}, 1, func(ctx context.Context, item string) (any, error) {
			if item == "b" {
				return nil, s.do(ctx, item, nil)
			}
			return nil, s.do(ctx, item, s.down())
		})
		return "ok", err
	}, func(s *scenario) {
		s.fails("down", `step "m/0/a" failed`)
		s.deployed.Store(true)
		check(s.T, s.resume(registry.Continuation{From: "work.end"}))
		s.completes("ok")
		s.did("a b c a c")
	})
}

func TestMap_RejectsAnInvalidLimitAndReportsAPanic(t *testing.T) {
	for limit, want := range map[int]string{0: work.FailureInvalidStep, 1: work.FailurePanic} {
		play(t, func(ctx context.Context, s script) (any, error) {
			return work.Map(ctx, s.run, "items", []int{1}, limit, func(context.Context, int) (int, error) { panic("no") })
		}, func(s *scenario) { s.fails(want, "") }, work.Attempts(1))
	}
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

func TestReplayOrder_DeployDoesNotRepeatTheTimeOfALongStep(t *testing.T) {
	for _, change := range []string{"add", "remove"} {
		t.Run(change, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				_ = s.take(ctx, "render", 30*time.Minute)
				_ = group(ctx, func(ctx context.Context) error { return s.do(ctx, "a", nil) }, func(ctx context.Context) error {
					if change == "remove" && s.deployed.Load() {
						return nil
					}
					return s.take(ctx, "b", time.Second)
				}, func(ctx context.Context) error { return s.take(ctx, "c", 2*time.Second) })
				if change == "add" && s.deployed.Load() {
					_ = s.do(ctx, "new", nil)
				}
				return "ok", s.listen(ctx, "go")
			}, func(s *scenario) {
				time.Sleep(time.Hour)
				s.deployed.Store(true)
				s.signal("go", nil)
				s.finishesWithin(70*time.Second, "ok")
			})
		})
	}
}

func TestReplayOrder_ContinueDoesNotWaitForAChildOfAGroup(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return 1, nil
		}
		_ = s.take(ctx, "render", 10*time.Minute)
		a := work.Spawn[int](ctx, s.run, "a", "job", nil)
		if _, err := work.All(ctx, a); err != nil {
			return nil, err
		}
		err := group(ctx, func(ctx context.Context) error { return s.take(ctx, "x", 2*time.Second) }, func(ctx context.Context) error {
			time.Sleep(time.Millisecond)
			_, err := a.Await(ctx)
			return errors.Join(err, s.do(ctx, "one", nil))
		})
		return "ok", errors.Join(err, s.do(ctx, "last", s.down()))
	}, func(s *scenario) {
		s.fails("down", "")
		check(s.T, s.resume(registry.Continuation{}))
		s.finishesWithin(time.Minute, "ok")
	})
}

func TestReplayOrder_WaitDoesNotSuspendAReplayThatIsCatchingUp(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error {
			return s.listen(ctx, "reply")
		}, func(ctx context.Context) error {
			time.Sleep(time.Millisecond)
			if s.replaying() {
				time.Sleep(2 * time.Second)
			}
			return s.listen(ctx, "go")
		})
	}, func(s *scenario) {
		s.suspends()
		s.signal("go", nil)
		time.Sleep(time.Second)
		s.signal("reply", nil)
		s.completes("<nil>")
		s.ran(2, 0)
	})
}

func TestReplayOrder_HandlerThatIsABranchItselfIsNoTimeout(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		var running sync.WaitGroup
		branch := func(name string, delay time.Duration) {
			running.Go(func() {
				time.Sleep(delay)
				_, _ = work.Do(ctx, s.run, name, s.slow(name, 20*time.Millisecond))
			})
		}
		branch("a", 20*time.Millisecond)
		if s.run.Attempt() == 1 {
			branch("b", 10*time.Millisecond)
		} else { // a slower worker
			branch("b", 300*time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		err := s.do(ctx, "c", nil)
		running.Wait()
		return "done", errors.Join(err, s.shortNap(ctx))
	}, func(s *scenario) { s.completes("done") })
}

func TestReplayOrder_CallThatAnotherJobSkippedIsStillAwaited(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() == "job" && s.replaying() {
			return nil, errors.Join(s.take(ctx, "b", 0), s.take(ctx, "a", 0))
		}
		return s.bookWinner(ctx, func() {
			_ = s.take(ctx, "a", time.Second)
			time.Sleep(200 * time.Millisecond)
		}, func() { _ = s.take(ctx, "b", 10*time.Second) })
	}, func(s *scenario) {
		time.Sleep(40 * time.Second)
		_, err := work.Submit(s.Context(), s.r, "job", nil, work.ID("other"))
		check(s.T, err)
		time.Sleep(10 * time.Minute)
		s.logs("replay timed out", 1)
		if slices.Contains(s.effects, "book-1") {
			s.Errorf("both offers were booked: %v", s.effects)
		}
	})
}

func TestRehearsal_AcceptsAStepThatWasInFlight(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx, func(ctx context.Context) error { return s.take(ctx, "slow", time.Minute) }, func(ctx context.Context) error {
			time.Sleep(10 * time.Millisecond)
			return errors.Join(s.do(ctx, "a", nil), s.do(ctx, "b", nil))
		})
	}
	var history []byte
	play(t, handler, func(s *scenario) {
		time.Sleep(time.Second)
		history = s.history()
		s.completes("<nil>")
	})
	report := worktest.Replay(t, history, new(scenario).setup(handler))
	if err := report.Err(); err != nil || !slices.Equal(report.Next, []string{"slow"}) {
		t.Errorf("the job would resume with %q: %v", report.Next, err)
	}
}

func TestReplayOrder_LoserWhoseLastCallCameAloneDoesNotWin(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		winnerDelay, loserDelay := 100*time.Millisecond, time.Minute
		if s.replaying() {
			winnerDelay, loserDelay = 300*time.Millisecond, 0
		}
		branch := func(name string, delay time.Duration) func() {
			return func() {
				_ = s.take(ctx, name+"1", time.Second)
				time.Sleep(delay)
				_ = s.take(ctx, name+"2", time.Second)
			}
		}
		return s.bookWinner(ctx, branch("a", winnerDelay), branch("b", loserDelay))
	}, func(s *scenario) {
		s.completes("0")
		if slices.Contains(s.effects, "book-1") {
			s.Errorf("both offers were booked: %v", s.effects)
		}
	})
}

// swappedBySemaphore runs two steps one at a time, and in a replay the second goes first.
func (s script) swappedBySemaphore(ctx context.Context) error {
	slot := make(chan struct{}, 1)
	limited := func(name string, first, again time.Duration) func(context.Context) error {
		return func(ctx context.Context) error {
			time.Sleep(map[bool]time.Duration{false: first, true: again}[s.replaying()] * time.Millisecond)
			slot <- struct{}{}
			defer func() { <-slot }()
			return s.take(ctx, name, 2*time.Second)
		}
	}
	return group(ctx, limited("a", 1, 2), limited("b", 2, 1))
}

func TestReplayOrder_SemaphoreInAnotherOrderDoesNotOutrunATimer(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return s.bookWinner(ctx, func() { time.Sleep(3 * time.Second) }, func() { _ = s.swappedBySemaphore(ctx) })
	}, func(s *scenario) {
		s.completes("0")
		s.did("a b book-0")
	})
}

func TestReplayOrder_EarlyLoserStillWaitsForItsCancellation(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if !s.replaying() { // a deploy removes it, so all later calls are early
			_ = s.do(ctx, "removed", nil)
		}
		fail := func(name string, delay, takes time.Duration) func(context.Context) error {
			return func(ctx context.Context) error {
				time.Sleep(delay)
				_, err := work.Do(ctx, s.run, name, func(context.Context) (any, error) {
					time.Sleep(takes)
					return nil, work.Fail(name, nil)
				})
				return err
			}
		}
		first := group(ctx, fail("first", 2*time.Second, 0), fail("second", 0, 3*time.Second))
		return nil, errors.Join(s.do(ctx, "after "+codeOf(first), nil), s.shortNap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.did("removed after first")
	})
}
