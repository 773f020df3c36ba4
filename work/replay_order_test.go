package work_test

import (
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

// Covers G14.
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

func TestReplayOrder_SignalsOfOneMillisecondRaceInTheirOrder(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		second, first := work.OnSignal[any](ctx, s.run, "second"), work.OnSignal[any](ctx, s.run, "first")
		if err := s.listen(ctx, "go"); err != nil {
			return nil, err
		}
		winner, wait := race(func() { _, _ = second.Await(ctx) }, func() {
			time.Sleep(time.Millisecond)
			_, _ = first.Await(ctx)
		})
		wait()
		return winner, nil
	}, func(s *scenario) {
		s.suspends()
		for _, name := range []string{"first", "second", "go"} {
			s.signal(name, nil)
		}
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

func TestDryRun_AcceptsAStepThatWasInFlight(t *testing.T) {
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
	check(t, report.Err())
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

func TestReplayOrder_BusyBranchIsNotOvertaken(t *testing.T) {
	type branch = func(context.Context) error
	for name, runAll := range map[string]func(context.Context, script, []branch) error{
		"goroutines": func(ctx context.Context, _ script, branches []branch) error { return group(ctx, branches...) },
		"map": func(ctx context.Context, s script, branches []branch) error {
			_, err := work.Map(ctx, s.run, "m", branches, len(branches), func(ctx context.Context, b branch) (any, error) { return nil, b(ctx) })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			playBoth(t, func(ctx context.Context, s script) (any, error) {
				began, finished := time.Now(), make(chan string, 4)
				fetch := func(name string, took, computes time.Duration) branch {
					return func(ctx context.Context) error {
						err := s.take(ctx, name, took)
						time.Sleep(computes)
						finished <- name
						return err
					}
				}
				// The second overtakes the first in every run, and the others must not.
				err := runAll(ctx, s, []branch{
					fetch("a", time.Second, 300*time.Millisecond), fetch("b", 1100*time.Millisecond, 0),
					fetch("c", 10*time.Second, 0), fetch("d", 20*time.Second, 0),
				})
				if err != nil {
					return nil, err
				}
				// On the fake clock, this shows that the replay has not waited for idle branches.
				return fmt.Sprint(<-finished+<-finished+<-finished+<-finished, " ", time.Since(began) < time.Second), s.nap(ctx)
			}, func(s *scenario) { s.completes("bacd true") })
		})
	}
}
