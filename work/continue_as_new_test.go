package work_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// generation returns the number that the handler has passed to ContinueAsNew, or 0.
func (s script) generation() (n int) {
	fmt.Sscan(string(s.run.Process().Input.Metadata), &n)
	return n
}

func (s script) next(ctx context.Context) (any, error) {
	return nil, work.ContinueAsNew(ctx, s.run, s.generation()+1)
}

// echo reads a message in each generation, until it gets "bye".
func echo(ctx context.Context, s script) (any, error) {
	message, err := work.OnSignal[string](ctx, s.run, "message").Await(ctx)
	if err != nil || message == "bye" {
		return s.generation(), err
	}
	if _, err := work.Do(ctx, s.run, "reply", s.effect(message, nil)); err != nil {
		return nil, err
	}
	return s.next(ctx)
}

// Covers G23.
func TestContinueAsNew_CarriesUnreadSignalsInOrder(t *testing.T) {
	playBoth(t, echo, func(s *scenario) {
		for _, message := range strings.Fields("a b c") {
			s.signal("message", message)
		}
		s.suspends()
		if events := s.history(); strings.Contains(string(events), `"reply"`) {
			t.Errorf("the journal has an earlier generation's step: %s", events)
		}
		s.signal("message", "bye")
		s.completes("3")
		s.did("a b c")
	})
}

func TestContinueAsNew_SurvivesACrashAtEveryWrite(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		s := &scenario{T: t, r: r}
		start(func(w *work.Worker, _ work.Registry) {
			work.Handle(w, "job", func(ctx context.Context, run *work.Run, read string) (string, error) {
				message, err := work.OnSignal[string](ctx, run, "message").Await(ctx)
				if err != nil || message == "bye" {
					return read, err
				}
				return "", work.ContinueAsNew(ctx, run, read+message)
			})
		})
		submit(t, r, "job", "", work.After(time.Second))
		for _, message := range strings.Fields("a b c bye") {
			s.signal("message", message)
		}
		s.completes("abc")
	})
}

// convertedPrice reads euros, and holds cents.
type convertedPrice int

func (p *convertedPrice) UnmarshalJSON(text []byte) error {
	err := json.Unmarshal(text, (*int)(p))
	*p *= 100
	return err
}

func TestContinueAsNew_RejectsAnInputThatIsConvertedAgain(t *testing.T) {
	input := struct{ Price convertedPrice }{500}
	t.Run("next_input", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			if s.generation() > 1 {
				return "continued", nil
			}
			return nil, work.ContinueAsNew(ctx, s.run, input)
		}, func(s *scenario) { s.fails(work.FailureOutput, "input.Price decodes to another value") })
	})
	t.Run("child_of_the_same_kind", func(t *testing.T) {
		playStrict(t, func(ctx context.Context, s script) (any, error) {
			if s.run.ID() != "job" {
				return "spawned", nil
			}
			return work.Spawn[any](ctx, s.run, "child", s.run.Kind(), &input).Await(ctx)
		}, func(s *scenario) { s.fails(work.FailureInvalidStep, "input.Price decodes to another value") })
	})
}

func TestContinueAsNew_RetainsAWarningAboutItsInput(t *testing.T) {
	newYork, err := time.LoadLocation("America/New_York")
	check(t, err)
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.note("run") > 3 {
			return "continued", nil
		}
		return nil, work.ContinueAsNew(ctx, s.run, time.Now().In(newYork))
	}, func(s *scenario) {
		s.completes("continued")
		s.warns("the next input changes when it is stored")
		if warnings := s.record().Runs.Warnings; len(warnings) != 1 {
			s.Errorf("the job's warnings are %q, want one", warnings)
		}
	})
}

func TestContinueAsNew_GivesStepsNewKeys(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Do(ctx, s.run, "charge", func(ctx context.Context) (any, error) {
			if s.note(work.IdempotencyKey(ctx)) > 1 {
				return nil, work.Fail("repeated", errors.New("an earlier generation had this key"))
			}
			return nil, nil
		}, work.StepOnce())
		if err != nil || s.generation() == 2*registry.MaxPastLives {
			return "done", err
		}
		return s.next(ctx)
	}, func(s *scenario) { s.completes("done") })
}

func TestContinueAsNew_KeepsItsKeysBudgetAndDeadline(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return nil, s.do(ctx, "second", nil)
		}
		if err := cmp.Or(s.spend(ctx, "turn", 10, tokens(10)), s.nap(ctx)); err != nil {
			return nil, err
		}
		return s.next(ctx)
	}, func(s *scenario) {
		_, err := work.Submit(s.Context(), s.r, "job", nil, work.ID("second"), work.Serial("line"))
		check(t, err)
		time.Sleep(150 * time.Second)
		if job, err := work.Submit(s.Context(), s.r, "job", nil, work.Unique("one")); err != nil || job.ID != "job" {
			t.Errorf("a submission with its key got %q, %v", job.ID, err)
		}
		s.fails(registry.FailureTimeout, "")
		_, err = work.Await[any](s.Context(), s.r, "second")
		check(t, err)
		s.did("turn turn turn turn second")
		s.spent(40)
	}, work.Serial("line"), work.Unique("one"), budgetOf(100), work.Timeout(210*time.Second))
}

func TestContinueAsNew_LosesToACancelRequest(t *testing.T) {
	// The request arrives after the handler's last call, so only the cluster can know of it.
	handler := func(ctx context.Context, s script) (any, error) {
		if err := s.do(ctx, "work", nil); err != nil {
			return nil, err
		}
		if ctx.Err() != nil {
			return nil, cmp.Or(s.do(context.WithoutCancel(ctx), "cleanup", nil), ctx.Err())
		}
		_, next := s.next(ctx)
		return nil, cmp.Or(work.Cancel(context.WithoutCancel(ctx), s.r, "job", "enough"), next)
	}
	for name, option := range map[string]work.Option{"plain": work.Attempts(1), "once": work.Once(), "cleanup": work.CleanupTimeout(time.Minute)} {
		t.Run(name, func(t *testing.T) {
			play(t, handler, func(s *scenario) {
				s.fails("", "enough")
				if record := s.record(); record.Status.State != registry.StateCancelled || len(record.PastLives) > 0 {
					t.Errorf("the job is %s after %+v", record.Status.State, record.PastLives)
				}
			}, option)
		})
	}
}

func TestContinueAsNew_FailsWhileSomethingIsOpen(t *testing.T) {
	for message, handler := range map[string]scenarioHandler{
		"is inside a step": func(ctx context.Context, s script) (any, error) {
			return work.Do(ctx, s.run, "outer", s.next)
		},
		"inside work.Go or work.Map": func(ctx context.Context, s script) (any, error) {
			return work.Map(ctx, s.run, "pages", []int{0}, 1, func(ctx context.Context, _ int) (any, error) { return s.next(ctx) })
		},
		"returned a result instead": func(ctx context.Context, s script) (any, error) {
			_, _ = s.next(ctx)
			return "done", nil
		},
		"step 'slow' was given up": func(ctx context.Context, s script) (any, error) {
			work.Go(ctx, s.run, func(ctx context.Context) (string, error) {
				return work.Do(ctx, s.run, "slow", s.slow("slow", time.Minute))
			})
			if err := s.shortNap(ctx); err != nil {
				return nil, err
			}
			return s.next(ctx)
		},
		"has taken a signal since": func(ctx context.Context, s script) (any, error) {
			_, next := s.next(ctx)
			return nil, cmp.Or(s.listen(ctx, "message"), next)
		},
		"child 'child' was not awaited": func(ctx context.Context, s script) (any, error) {
			work.Spawn[any](ctx, s.run, "child", "unserved", nil)
			return s.next(ctx)
		},
	} {
		t.Run(message, func(t *testing.T) {
			play(t, handler, func(s *scenario) {
				if message == "has taken a signal since" { // the others may have failed already
					s.signal("message", "a")
				}
				s.fails(work.FailureInvalidStep, message)
			})
		})
	}
}

func TestContinueAsNew_LosesToAJoinedError(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		if s.generation() > 0 {
			return "done", nil
		}
		var flushErr error
		if s.note("flush") == 1 {
			flushErr = errors.New("disk full")
		}
		_, next := s.next(ctx)
		return nil, errors.Join(fmt.Errorf("page 0: %w", next), flushErr)
	}, func(s *scenario) {
		s.completes("done")
		s.did("flush flush")
		s.logs("disk full", 1)
	})
}

func TestContinueAsNew_JoinedWithNoFailure(t *testing.T) {
	joinedWith := func(other func(context.Context, script) error) scenarioHandler {
		return func(ctx context.Context, s script) (any, error) {
			if s.generation() > 0 {
				return "done", nil
			}
			_, next := s.next(ctx)
			return nil, errors.Join(next, other(ctx, s))
		}
	}
	request := func(input int) scenarioHandler {
		return joinedWith(func(ctx context.Context, s script) error { return work.ContinueAsNew(ctx, s.run, input) })
	}
	stoppedBranch := joinedWith(func(context.Context, script) error { return fmt.Errorf("poller: %w", context.Canceled) })
	continues := func(s *scenario) { s.completes("done") }
	t.Run("stopped branch", func(t *testing.T) { playStrict(t, stoppedBranch, continues) })
	t.Run("same input", func(t *testing.T) { playStrict(t, request(1), continues) })
	t.Run("another input", func(t *testing.T) {
		playStrict(t, request(2), func(s *scenario) { s.fails(work.FailureInvalidStep, "return only that one") })
	})
}

func TestContinueAsNew_WarnsInACleanup(t *testing.T) {
	playBoth(t, func(ctx context.Context, s script) (any, error) {
		err := s.listen(ctx, "never")
		if _, canceled := s.run.CancelRequested(); canceled {
			return s.next(context.WithoutCancel(ctx))
		}
		return nil, err
	}, func(s *scenario) {
		s.suspends()
		check(t, work.Cancel(s.Context(), s.r, "job", "enough"))
		s.fails("", "enough")
		s.warns("the cleanup may be incomplete: invalid_step: cannot continue as new")
	}, work.CleanupTimeout(time.Minute))
}

func TestContinueAsNew_WithdrawsAnOpenQuestion(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.generation() > 0 {
			return "done", s.listen(ctx, "end")
		}
		question := work.QuestionWith[bool](ctx, s.run, "ok", time.Hour, work.Prompt{})
		if _, err := work.Select(ctx, question, work.OnSignal[any](ctx, s.run, "skip")); err != nil {
			return nil, err
		}
		return s.next(ctx)
	}, func(s *scenario) {
		number := s.question().Number
		s.signal("skip", nil)
		s.suspends()
		if open := s.questions(); len(open) > 0 {
			t.Errorf("the open questions are %+v", open)
		}
		if err := work.Answer(s.Context(), s.r, "job", number, true); !errors.Is(err, work.ErrQuestionClosed) {
			t.Errorf("a late answer got %v", err)
		}
		s.signal("end", nil)
		s.completes("done")
	})
}

func TestContinueAsNew_DeletesTheChildrenOfOldGenerations(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return nil, nil
		}
		if _, err := work.Spawn[any](ctx, s.run, "child", "job", nil).Await(ctx); err != nil {
			return nil, err
		}
		if s.generation() < 10 {
			return s.next(ctx)
		}
		return "done", s.nap(ctx)
	}, func(s *scenario) {
		s.completes("done")
		if counts := s.status().Descendants; *counts != (registry.TreeCounts{Completed: 2}) {
			t.Errorf("the descendants are %+v, want those of the last two generations", counts)
		}
	})
}

// turns has a turn for each message. The deploy adds a condition on which it continues as new.
func turns(enough func(ctx context.Context, s script, turn int) (bool, error)) scenarioHandler {
	return func(ctx context.Context, s script) (any, error) {
		for turn := s.generation(); ; turn++ {
			ctx := work.Scope(ctx, fmt.Sprint(turn))
			message, err := work.OnSignal[string](ctx, s.run, "message").Await(ctx)
			if err != nil || message == "bye" {
				return turn, err
			}
			if !s.deployed.Load() {
				continue
			}
			if done, err := enough(ctx, s, turn); err != nil {
				return nil, err
			} else if done {
				return nil, work.ContinueAsNew(ctx, s.run, turn+1)
			}
		}
	}
}

func TestShouldContinueAsNew_IsTrueOnceTheJournalIsLong(t *testing.T) {
	play(t, turns(func(ctx context.Context, s script, _ int) (bool, error) {
		return work.ShouldContinueAsNew(ctx, s.run, "long")
	}), func(s *scenario) {
		s.deployed.Store(true)
		for range 3 {
			s.signal("message", strings.Repeat("m", 800_000))
			s.suspends()
		}
		for _, message := range strings.Fields("a b c") {
			s.signal("message", message)
			s.suspends()
		}
		s.signal("message", "bye")
		s.completes("6")
		if past := s.record().PastLives; len(past) != 1 || !past[0].AsNew {
			t.Errorf("the past generations are %+v, want one", past)
		}
	})
}

// staysDiverged checks that the job is retried, because its replay lacks a call.
func (s *scenario) staysDiverged(call string) {
	s.Helper()
	time.Sleep(time.Minute)
	job := s.record()
	failure := job.Runs.LastFailure
	if job.Status.State.Terminal() || failure == nil || failure.Code != work.FailureReplayDiverged || !strings.Contains(failure.Message, "expected "+call) {
		s.Fatalf("the job is %s after the failure %+v", job.Status.State, failure)
	}
}

func TestContinueAsNew_DropsNoSignalThatAnEarlierAttemptTook(t *testing.T) {
	play(t, turns(func(context.Context, script, int) (bool, error) { return true, nil }), func(s *scenario) {
		s.signal("message", "a")
		s.signal("message", "b")
		s.suspends()
		s.deployed.Store(true)
		s.signal("message", "c")
		s.staysDiverged("signal '1/message'")
		s.deployed.Store(false)
		s.signal("message", "bye")
		s.completes("3")
	}, work.Attempts(1))
}

func TestContinueAsNew_TakesALargeInput(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "grow", func(ctx context.Context, run *work.Run, in string) (string, error) {
			if len(in) < len(document)+3 {
				return "", work.ContinueAsNew(ctx, run, document+strings.Repeat("!", max(0, len(in)-len(document))+1))
			}
			return in, nil
		})
	}, func(t *testing.T, r work.Registry) {
		_, err := work.Submit(t.Context(), r, "grow", "", work.ID("job"))
		check(t, err)
		s := &scenario{T: t, r: r}
		s.returns(document + "!!!")
	})
}

func TestContinueAsNew_TakesTheVersionOfItsNextAttempt(t *testing.T) {
	playStrict(t, echo, func(s *scenario) {
		s.signal("message", "a")
		s.suspends()
		claim := func(version uint32) []registry.ClaimedProcess {
			claims, err := s.r.ClaimNext(s.Context(), registry.ClaimNextRequest{
				Owner: registry.LeaseOwnerIdentity{OwnerID: "other", IncarnationID: "1"}, Kinds: []string{"unserved"}, TTLMs: 1000, Limit: 1,
				HandlerVersions: []registry.HandlerVersion{{Kind: "unserved", Version: version}},
			})
			check(t, err)
			return claims
		}
		_, err := work.Submit(s.Context(), s.r, "unserved", nil)
		check(t, err)
		first := claim(2)[0]
		check(t, s.r.(registry.Conversations).ContinueAsNew(s.Context(), first.Record.ID, registry.JSON("1"), nil, *first.Lease.Fence()))
		if older := claim(1); len(older) > 0 {
			t.Fatal("an older handler got the job")
		}
		if version := claim(3)[0].Record.Runs.HandlerVersion; version != 3 {
			t.Errorf("the version is %d, want 3", version)
		}
	})
}
