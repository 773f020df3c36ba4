package work_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

var mixedTasks = []task{{Name: "ok", Took: time.Second}, {Name: "bad", Code: "down", Took: 5 * time.Second}, {Name: "late", Code: "busy", Took: time.Minute}}

func TestAll_FailsFast(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		return work.All(ctx, s.spawnAll(ctx, mixedTasks...)...)
	}, func(s *treeScenario) {
		s.fails("down", `step "bad" failed: down: 503`)
		s.ran(2, 0)
		s.has("bad:failed late:cancelled ok:completed")
		check(t, s.resume(registry.Continuation{}))
		s.completes("[ok bad late]")
		s.didInAnyOrder("bad bad late late ok")
	})
}

func TestAll_ReplaysTheFailuresThatItSaw(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		_, failed := work.All(ctx, s.spawnAll(ctx, mixedTasks...)...)
		return fmt.Sprint(failed), s.nap(ctx)
	}, func(s *treeScenario) {
		s.completes(`step "bad" failed: down: 503`)
		s.has("bad:failed late:failed ok:completed")
	})
}

func TestSettle_CollectsEveryResult(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		futures := s.spawnAll(ctx, mixedTasks...)
		results, err := work.Settle(ctx, futures...).Await(ctx)
		if errors.Is(err, work.ErrWaiting) {
			return nil, err
		}
		began := time.Now()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		for _, future := range futures {
			_, err := future.Await(ctx)
			results = append(results, codeOf(err))
		}
		return fmt.Sprintf("%q %v %v", results, time.Since(began), err), nil
	}, func(s *treeScenario) {
		s.completes(`["ok" "" "" "<nil>" "down" "busy"] 0s step "bad" failed: down: 503` + "\n" + `step "late" failed: busy: 503`)
		s.ran(2, 0)
	})
}

func TestGroup_UnsentQuestionCountsAsFailed(t *testing.T) {
	for _, round := range []int{1, 2} {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			playTree(t, func(ctx context.Context, s script) (any, error) {
				question := work.Question[string](ctx, s.run, "ok?", time.Hour, func(ctx context.Context, number uint64) error {
					if s.note("send") == round {
						return work.Fail("bounced", nil)
					}
					return work.Answer(ctx, s.r, "job", number, 404)
				})
				child := s.spawn(ctx, task{Name: "child", Took: time.Minute})
				first, _ := work.Select(ctx, child, question)
				results, failed := work.Settle(ctx, question, child).Await(ctx)
				_, own := question.Await(ctx)
				return []any{first == question, results, codeOf(failed), codeOf(own)}, s.nap(ctx)
			}, func(s *treeScenario) {
				s.completes("[true [ child] bounced bounced]")
				s.ran(3, 0)
			})
		})
	}
}

func TestGroup_MayBeEmptyNestedOrRepeated(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		a, b, none := s.spawn(ctx, task{Name: "a", Took: time.Second}), s.spawn(ctx, task{Name: "b"}), work.Join[string](ctx)
		empty, _ := work.All(ctx, none, none)
		nested, err := work.All(ctx, work.Join(ctx, a, b, a), none, work.Join(ctx, b))
		again, _ := work.All(ctx, b, a)
		return []any{len(empty), nested, again}, errors.Join(err, s.nap(ctx))
	}, func(s *treeScenario) {
		s.completes("[2 [[a b a] <nil> [b]] [b a]]")
	})
}

func TestGroup_RejectsInvalidFutures(t *testing.T) {
	for message, futures := range map[string][]work.Awaitable{
		"at least one future": nil, "futures[0]": {nil}, "futures[1]": {new(work.Future[int]), (*work.Future[int])(nil)},
	} {
		playTree(t, func(ctx context.Context, _ script) (any, error) { return work.Select(ctx, futures...) }, func(s *treeScenario) {
			s.fails(work.FailureInvalidStep, message)
		})
	}
}

// sendQuestions waits for a moment, since no question is sent during the handler's own code.
func (s script) sendQuestions(ctx context.Context) error {
	_, err := work.Timer(ctx, s.run, "moment", time.Millisecond).Await(ctx)
	return err
}

// The job is away while all futures become ready, so only their times can decide.
func TestSelect_EarliestFutureWins(t *testing.T) {
	names := []string{"timer", "child", "signal", "question", "join"}
	for _, want := range names {
		t.Run(want, func(t *testing.T) {
			readyAfter := func(name string) time.Duration {
				if name == want {
					return 20 * time.Second
				}
				return 30 * time.Second
			}
			var number atomic.Uint64
			playTree(t, func(ctx context.Context, s script) (any, error) {
				futures := []work.Awaitable{
					work.Timer(ctx, s.run, "timer", readyAfter("timer")),
					s.spawn(ctx, task{Name: "child", Took: readyAfter("child")}),
					work.OnSignal[bool](ctx, s.run, "signal"),
					work.Question[bool](ctx, s.run, "question", time.Hour, func(_ context.Context, n uint64) error { number.Store(n); return nil }),
					work.Join(ctx, s.spawnAll(ctx, task{Name: "quick"}, task{Name: "slow", Took: readyAfter("join")})...),
				}
				if err := s.sendQuestions(ctx); err != nil {
					return nil, err
				}
				if s.run.Attempt() == 1 {
					return nil, work.Snooze(time.Minute)
				}
				first, err := work.Select(ctx, futures...)
				if err != nil {
					return nil, err
				}
				return names[slices.Index(futures, first)], s.nap(ctx)
			}, func(s *treeScenario) {
				s.signal("signal", "does not decode, so it does not count")
				time.AfterFunc(readyAfter("signal"), func() { _ = work.Signal(s.Context(), s.r, "job", "signal", true) })
				time.AfterFunc(readyAfter("question"), func() { _ = work.Answer(s.Context(), s.r, "job", number.Load(), true) })
				s.completes(want)
			})
		})
	}
}

// The scenario's clock stands still between the signals, as within one delivery of an outbox.
func TestSelect_SignalsOfOneMillisecondKeepTheirOrder(t *testing.T) {
	const sent = "xyyxyxx"
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		if err := s.listen(ctx, "go"); err != nil {
			return nil, err
		}
		var taken string
		for i := range sent {
			ctx := work.Scope(ctx, fmt.Sprint(i))
			x, y := work.OnSignal[any](ctx, s.run, "x"), work.OnSignal[any](ctx, s.run, "y")
			first, err := work.Select(ctx, x, y)
			if err != nil {
				return nil, err
			}
			taken += map[work.Awaitable]string{x: "x", y: "y"}[first]
		}
		both := work.Join(ctx, work.OnSignal[any](ctx, s.run, "a"), work.OnSignal[any](ctx, s.run, "b"))
		first, err := work.Select(ctx, work.OnSignal[any](ctx, s.run, "c"), both)
		return fmt.Sprint(taken, " ", first == both), err
	}, func(s *scenario) {
		s.suspends()
		for _, name := range sent + "abc" {
			s.signal(string(name), nil)
		}
		s.signal("go", nil)
		s.completes(sent + " true")
	})
}

func TestSelect_UndecodableAnswerDoesNotWin(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		question := work.Question[bool](ctx, s.run, "ok?", 30*time.Second, func(ctx context.Context, number uint64) error {
			return work.Answer(ctx, s.r, "job", number, "maybe")
		})
		deadline := work.Timer(ctx, s.run, "deadline", 20*time.Second)
		if err := s.nap(ctx); err != nil {
			return nil, err
		}
		first, err := work.Select(ctx, question, deadline)
		_, waited := work.Timer(ctx, s.run, "replay", time.Minute).Await(ctx)
		return first == deadline, errors.Join(err, waited)
	}, func(s *treeScenario) {
		s.completes("true")
	})
}

// Covers G24.
func TestSelect_UnreadAnswerWinsAfterItsDeadline(t *testing.T) {
	var number atomic.Uint64
	playTree(t, func(ctx context.Context, s script) (any, error) {
		question := work.Question[bool](ctx, s.run, "ok?", 30*time.Second, func(_ context.Context, n uint64) error { number.Store(n); return nil })
		reminder := work.Timer(ctx, s.run, "reminder", 20*time.Second)
		if err := s.sendQuestions(ctx); err != nil {
			return nil, err
		}
		time.Sleep(time.Minute)
		first, err := work.Select(ctx, question, reminder)
		return first == question, err
	}, func(s *treeScenario) {
		time.AfterFunc(10*time.Second, func() { _ = work.Answer(s.Context(), s.r, "job", number.Load(), true) })
		s.completes("true")
	})
}

func TestSelect_LosersRemainPending(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		approval, child := work.OnSignal[string](ctx, s.run, "approve"), s.spawn(ctx, task{Name: "child", Took: 2 * time.Minute})
		reminder := work.Timer(ctx, s.run, "reminder", time.Minute)
		first, _ := work.Select(ctx, approval, child, reminder)
		results, err := work.All(ctx, approval, child)
		again, _ := work.Select(ctx, child, reminder, approval)
		return []any{first == reminder, again == reminder, results}, err
	}, func(s *treeScenario) {
		s.suspends()
		s.ran(1, 0)
		time.Sleep(time.Minute)
		s.ran(2, 0)
		s.signal("approve", "yes")
		s.completes("[true true [yes child]]")
	})
}

func TestSelect_SharedByBranches(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		a, b := work.OnSignal[any](ctx, s.run, "a"), work.OnSignal[any](ctx, s.run, "b")
		choose := func(ctx context.Context) error {
			first, err := work.Select(ctx, a, b)
			if err == nil {
				s.note(fmt.Sprint(first == a))
			}
			return err
		}
		return nil, s.inBranches(ctx, choose, choose)
	}, func(s *treeScenario) {
		s.signal("a", nil)
		s.signal("b", nil)
		s.completes("<nil>")
		s.did("true true")
		s.ran(1, 0)
	})
}

func TestSuspension_IsSharedByConcurrentWaits(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		fanOut := func(name string, took time.Duration) func(context.Context) error {
			return func(ctx context.Context) error {
				ctx = work.Scope(ctx, name)
				if _, err := work.All(ctx, s.spawnAll(ctx, task{Name: "a", Took: took / 2}, task{Name: "b", Took: took})...); err != nil {
					return err
				}
				return s.do(ctx, name, nil)
			}
		}
		return nil, s.inBranches(ctx, fanOut("one", 30*time.Second), fanOut("two", 90*time.Second), s.nap, func(ctx context.Context) error { return s.listen(ctx, "go") })
	}, func(s *treeScenario) {
		time.Sleep(2 * time.Minute)
		s.signal("go", nil)
		s.completes("<nil>")
		s.didInAnyOrder("a a b b one two")
		s.ran(5, 0)
	})
}

func TestWait_ShortOneNeedsNoReplay(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Timer(ctx, s.run, "moment", 100*time.Millisecond).Await(ctx)
		results, failed := work.All(ctx, s.spawnAll(ctx, task{Name: "a", Took: 20 * time.Millisecond}, task{Name: "b", Took: 100 * time.Millisecond})...)
		return results, errors.Join(err, failed)
	}, func(s *treeScenario) {
		s.completes("[a b]")
		s.ran(1, 0)
		if s.batches.Load() != 1 {
			s.Errorf("the children were spawned in %d batches", s.batches.Load())
		}
	})
}

func TestGroup_InterruptedMemberReplaysAsItRan(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		done, cancel := context.WithCancel(ctx)
		cancel()
		results, failed := work.Settle(ctx, s.spawn(done, task{Name: "never"}), s.spawn(ctx, task{Name: "child"})).Await(ctx)
		if errors.Is(failed, work.ErrWaiting) {
			return nil, failed
		}
		s.note(fmt.Sprintf("%q:%s", results[len(results)/2:], codeOf(failed)))
		return nil, s.shortNap(ctx)
	}, func(s *treeScenario) {
		s.completes("<nil>")
		s.did(`child ["child"]:interrupted ["child"]:interrupted`)
	})
}

func TestGroup_OfBranchesReportsTheSameFailureInEveryReplay(t *testing.T) {
	playTree(t, func(ctx context.Context, s script) (any, error) {
		branch := func(code string, took time.Duration) func(context.Context) error {
			child := s.spawn(ctx, task{Name: code, Code: code, Took: took})
			return func(ctx context.Context) error {
				_, err := work.All(ctx, child)
				return err
			}
		}
		err := s.inBranches(ctx, branch("second", 50*time.Millisecond), branch("first", 0))
		if errors.Is(err, work.ErrWaiting) {
			return nil, err
		}
		s.note(codeOf(err))
		return nil, s.shortNap(ctx)
	}, func(s *treeScenario) {
		s.completes("<nil>")
		s.didInAnyOrder("first first first second")
	})
}

func TestSelect_JoinGoesByTheLastSignalThatItTakes(t *testing.T) {
	for want, second := range map[string]time.Duration{"true": 10 * time.Second, "false": 30 * time.Second} {
		playBoth(t, func(ctx context.Context, s script) (any, error) {
			votes := work.Join(ctx, work.OnSignal[bool](ctx, s.run, "vote"), work.OnSignal[bool](work.Scope(ctx, "second"), s.run, "vote"))
			deadline := work.Timer(ctx, s.run, "deadline", 20*time.Second)
			if s.run.Attempt() == 1 {
				return nil, work.Snooze(time.Minute)
			}
			first, err := work.Select(ctx, votes, deadline)
			return first == votes, err
		}, func(s *scenario) {
			s.signal("vote", true)
			time.Sleep(second)
			s.signal("vote", true)
			s.completes(want)
		})
	}
}

func TestSelect_RecordedGroupKeepsItsTime(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		expired := work.Settle(ctx, work.Question[bool](ctx, s.run, "ok?", 10*time.Second, func(context.Context, uint64) error { return nil }))
		deadline := work.Timer(ctx, s.run, "deadline", 20*time.Second)
		if s.run.Attempt() == 1 {
			return nil, work.Snooze(time.Minute)
		}
		_, _ = work.Select(ctx, expired)
		first, err := work.Select(ctx, expired, deadline)
		return first == expired, err
	}, func(s *scenario) { s.completes("true") })
}

func TestSelect_JoinThatHasLostKeepsItsSignals(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		votes := work.Join(ctx, work.OnSignal[int](ctx, s.run, "a"), work.OnSignal[int](ctx, s.run, "b"))
		for _, name := range []string{"reminder", "deadline"} {
			if _, err := work.Select(ctx, votes, work.Timer(ctx, s.run, name, time.Minute)); err != nil {
				return nil, err
			}
		}
		return votes.Await(ctx)
	}, func(s *scenario) {
		s.signal("a", 1)
		time.Sleep(90 * time.Second)
		s.signal("b", 2)
		s.completes("[1 2]")
	})
}
