package work_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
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

// start is take in a branch.
func (s script) start(ctx context.Context, name string, d time.Duration) *work.Future[any] {
	return work.Go(ctx, s.run, func(ctx context.Context) (any, error) { return nil, s.take(ctx, name, d) })
}

func (s script) replaying() bool { return s.run.Attempt() > 1 }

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

// fasterOffer races a step of a second against one of a minute, and gives the loser up.
func (s script) fasterOffer(ctx context.Context) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	slow, fast := s.start(ctx, "slow", time.Minute), s.start(ctx, "fast", time.Second)
	first, err := work.Select(ctx, slow, fast)
	if first == fast {
		return "fast", err
	}
	return "slow", err
}

// Covers G14.
func TestReplay_RaceKeepsItsWinner(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		slow, fast := s.start(ctx, "slow", 10*time.Second), s.start(ctx, "fast", time.Second)
		first, err := work.Select(ctx, slow, fast)
		if err != nil {
			return nil, err
		}
		// Both offers have a result by the time of the replay.
		return first == fast, errors.Join(s.take(ctx, fmt.Sprint("book:", first == fast), 20*time.Second), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("true")
		s.ran(2, 0)
		s.didInAnyOrder("book:true fast slow")
	})
}

func TestReplay_GroupReportsItsFirstFailure(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		fail := func(name string, after time.Duration) *work.Future[any] {
			return work.Go(ctx, s.run, func(ctx context.Context) (any, error) {
				return work.Do(ctx, s.run, name, func(context.Context) (any, error) {
					time.Sleep(after)
					return nil, work.Fail(name, nil)
				})
			})
		}
		_, first := work.All(ctx, fail("second", time.Second+time.Millisecond), fail("first", time.Second))
		return nil, errors.Join(s.do(ctx, "after "+codeOf(first), nil), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.did("after first")
	})
}

func TestReplay_LoserDoesNotStartAgainAfterAKill(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		winner, err := s.fasterOffer(ctx)
		if err = errors.Join(err, s.do(ctx, "book", nil)); err != nil {
			return nil, err
		}
		if !s.replaying() {
			s.run.Lease().Close() // as if the worker had died
		}
		return winner, s.nap(ctx)
	}, func(s *scenario) {
		s.completes("fast")
		s.didInAnyOrder("book fast slow")
	})
}

func TestContinue_KeepsTheWinnerAndTheLoserOfARace(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		winner, err := s.fasterOffer(ctx)
		return winner, errors.Join(err, s.do(ctx, "book", s.down()))
	}, func(s *scenario) {
		s.fails("down", "503")
		check(s.T, s.resume(registry.Continuation{}))
		s.completes("fast")
		s.didInAnyOrder("book book fast slow")
	})
}

func TestReplay_RetryDoesNotLoseTheStepOfAnotherBranch(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		slow := s.start(ctx, "a", time.Minute)
		if err := s.take(ctx, "b", time.Second); err != nil {
			return nil, err
		}
		if !s.replaying() {
			return nil, errors.New("the database is down")
		}
		_, err := slow.Await(ctx)
		return "done", err
	}, func(s *scenario) {
		s.completes("done")
		s.didInAnyOrder("a a b")
	})
}

func TestReplay_TimeoutThatHasFiredIgnoresANewLimit(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		limit := time.Second
		if s.replaying() {
			limit = time.Hour
		}
		limited, cancel := work.WithTimeout(ctx, s.run, "limit", limit)
		defer cancel()
		return codeOf(s.take(limited, "slow", time.Minute)), s.nap(ctx)
	}, func(s *scenario) {
		s.completes(work.FailureInterrupted)
		s.did("slow")
	})
}

func TestReplay_SequentialStepsWriteOneEntryEach(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, errors.Join(s.take(ctx, "a", time.Second), s.do(ctx, "b", nil), s.do(ctx, "c", nil))
	}, func(s *scenario) {
		s.completes("<nil>")
		if entries := len(s.entries()); entries != 3 {
			s.Errorf("the journal has %d entries, want 3", entries)
		}
	})
}

func TestReplay_LenientJobMayChangeItsCalls(t *testing.T) {
	for change, later := range map[string]string{"another order": "f c e a d b", "removed steps": "a b d e"} {
		t.Run(change, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				names := "a b c d e f"
				if s.replaying() {
					names = later
				}
				for name := range strings.FieldsSeq(names) {
					_ = s.take(ctx, name, time.Second)
				}
				return nil, s.nap(ctx)
			}, func(s *scenario) {
				s.diverges()
				_, err := s.r.UpdateProcess(s.Context(), "job", registry.ProcessUpdate{Lenient: true})
				check(s.T, err)
				s.completes("<nil>")
				s.did("a b c d e f")
			})
		})
	}
}

func TestSelect_WaitsRaceByTheTimeOfReadiness(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		timer, signal := work.Timer(ctx, s.run, "deadline", time.Minute), work.OnSignal[any](ctx, s.run, "reply")
		if err := s.listen(ctx, "go"); err != nil {
			return nil, err
		}
		first, err := work.Select(ctx, timer, signal)
		return first == signal, err
	}, func(s *scenario) {
		s.suspends()
		s.signal("reply", nil)
		time.Sleep(2 * time.Minute)
		s.signal("go", nil)
		s.completes("true")
	})
}

func TestSelect_SignalsOfOneMillisecondRaceInTheirOrder(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		second, first := work.OnSignal[any](ctx, s.run, "second"), work.OnSignal[any](ctx, s.run, "first")
		if err := s.listen(ctx, "go"); err != nil {
			return nil, err
		}
		winner, err := work.Select(ctx, second, first)
		return winner == first, err
	}, func(s *scenario) {
		s.suspends()
		for _, name := range []string{"first", "second", "go"} {
			s.signal(name, nil)
		}
		s.completes("true")
	})
}

func TestDryRun_AcceptsAStepThatWasInFlight(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		slow := s.start(ctx, "slow", time.Minute)
		if err := errors.Join(s.do(ctx, "a", nil), s.do(ctx, "b", nil)); err != nil {
			return nil, err
		}
		return slow.Await(ctx)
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
