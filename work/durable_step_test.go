package work_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

var errDeclined = work.Fail("declined", errors.New("no funds"))

// Covers G14.
func TestDo_ReplaysAFailure(t *testing.T) {
	var seen []work.StepError
	play(t, func(ctx context.Context, s script) (any, error) {
		if declined, ok := errors.AsType[*work.StepError](s.do(ctx, "card", errDeclined)); ok {
			seen = append(seen, *declined)
			return "wallet", errors.Join(s.do(ctx, "wallet", nil), s.nap(ctx))
		}
		return "card", nil
	}, func(s *scenario) {
		s.completes("wallet")
		s.did("card wallet")
	})
	if len(seen) != 2 || seen[0] != seen[1] || seen[0].Error() != `step "card" failed: declined: no funds` {
		t.Errorf("the handler saw %+v", seen)
	}
}

func TestScope_SeparatesLoopIterations(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		var receipts []string
		for _, customer := range []string{"a", "b", "c"} {
			ctx := work.Scope(ctx, customer)
			receipt, _ := work.Do(ctx, s.run, "charge", s.effect(customer, map[string]error{"a": errDeclined}[customer]))
			receipts = append(receipts, receipt)
			if s.nap(ctx) != nil {
				break
			}
		}
		return receipts, nil
	}, func(s *scenario) {
		s.completes("[ b c]")
		s.did("a b c")
	})
}

func TestDo_MisusedNameFailsTheJob(t *testing.T) {
	inside := func(ctx context.Context, s script, name string, fn func(context.Context) error) error {
		_, err := work.Do(ctx, s.run, name, func(ctx context.Context) (any, error) { return nil, fn(ctx) })
		return err
	}
	for _, test := range []struct {
		name, message, effects string
		calls                  func(context.Context, script) error
	}{
		{"a step twice", "work.Scope", "x", func(ctx context.Context, s script) error {
			return errors.Join(s.do(ctx, "x", nil), s.do(ctx, "x", nil))
		}},
		{"a step and a wait", "used twice in its scope, for a step and for a signal", "x", func(ctx context.Context, s script) error { return errors.Join(s.do(ctx, "x", nil), s.listen(ctx, "x")) }},
		{"a step and a scope", "used twice", "x", func(ctx context.Context, s script) error {
			return errors.Join(s.do(ctx, "x", nil), s.do(work.Scope(ctx, "x"), "y", nil))
		}},
		{"no name", "empty name", "", func(ctx context.Context, s script) error { return s.do(ctx, "", nil) }},
		{"a scope without a name", "empty name", "", func(ctx context.Context, s script) error { return s.do(work.Scope(ctx, ""), "x", nil) }},
		{"a long name", "limit is 960", "", func(ctx context.Context, s script) error { return s.do(ctx, strings.Repeat("x", 961), nil) }},
		{"a control character", "control", "", func(ctx context.Context, s script) error { return s.do(ctx, "a\nb", nil) }},
		{"a reserved name", "reserved", "", func(ctx context.Context, s script) error { return s.do(ctx, "work.sleep", nil) }},
		{"a call inside a step", "is inside a step", "", func(ctx context.Context, s script) error {
			return inside(ctx, s, "outer", func(ctx context.Context) error { return s.do(ctx, "x", nil) })
		}},
		{"a captured context", "is inside a step", "", func(ctx context.Context, s script) error {
			return inside(ctx, s, "outer", func(context.Context) error { return s.do(ctx, "x", nil) })
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if _, isStepError := errors.AsType[*work.StepError](test.calls(ctx, s)); isStepError {
					s.note("step error")
				}
				_ = s.do(ctx, "fallback", nil)
				return "ignored", nil
			}, func(s *scenario) {
				s.fails(work.FailureInvalidStep, test.message)
				s.did(test.effects)
			})
		})
	}
}

func TestDo_SlashInANameIsNoScope(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, errors.Join(s.do(ctx, "a/b", nil), s.do(work.Scope(ctx, "a"), "b", nil), s.do(ctx, "a%2Fb", nil), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.did("a/b b a%2Fb")
	})
}

func TestDo_ReturnsTheDecodedStoredValue(t *testing.T) {
	type quote struct {
		Extra map[string]any
		HTML  string
		Cents int `json:"-"`
	}
	page := strings.Repeat("<a>b</a>", 100_000)
	play(t, func(ctx context.Context, s script) (any, error) {
		q, err := work.Do(ctx, s.run, "quote", func(context.Context) (quote, error) {
			return quote{map[string]any{"account": int64(9007199254740993)}, page, 250}, nil
		})
		s.note(fmt.Sprint(q.Extra["account"], ",", q.HTML == page, ",", q.Cents))
		return nil, errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.did("9007199254740993,true,0 9007199254740993,true,0")
	})
}

// Covers G14.
func TestStepRetry_CostsNoJobAttempt(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		for page := range 1000 {
			if _, err := work.Do(ctx, s.run, fmt.Sprint("page ", page), func(context.Context) (int, error) {
				if page%30 == 0 && s.note(fmt.Sprint(page)) == 1 {
					return 0, errors.New("503")
				}
				return page, nil
			}); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}, func(s *scenario) {
		s.completes("<nil>")
		s.ran(6, 0) // each attempt waits in place for five of the 34 backoffs
	}, work.Attempts(2))
}

func TestStepRetry_ExhaustsItsOwnAttempts(t *testing.T) {
	busy := work.Code("busy", errors.New("429"))
	for _, test := range []struct {
		name, effects string
		attempts      uint64
		job           []work.Option
		step          []work.StepOption
	}{
		{"by the job's policy", "x x x", 1, []work.Option{work.Attempts(3)}, nil},
		{"by its options, across suspensions", "x x x x", 4, nil, []work.StepOption{work.StepAttempts(4), work.StepBackoff(time.Minute, time.Minute)}},
		{"through the queue under a limit key", "x x x", 3, []work.Option{work.LimitKeys("bank"), work.Backoff(0, 0)}, []work.StepOption{work.StepAttempts(3)}},
		{"through the queue under a short attempt timeout", "x x", 2, []work.Option{work.AttemptTimeout(time.Second)}, []work.StepOption{work.StepAttempts(2)}},
		{"once in a Once job", "x", 1, []work.Option{work.Once()}, nil},
		{"in place in a Once job", "x x", 1, []work.Option{work.Once()}, []work.StepOption{work.StepAttempts(2), work.StepBackoff(time.Minute, 0)}},
	} {
		t.Run(test.name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				return nil, fmt.Errorf("paying: %w", s.do(ctx, "x", busy, test.step...))
			}, func(s *scenario) {
				s.fails("busy", `paying: step "x" failed: busy: 429`)
				s.did(test.effects)
				s.ran(test.attempts, 0)
				found, err := s.r.(registry.Search).SearchProcesses(s.Context(), registry.ProcessQuery{NeedsLook: true}, registry.PageRequest{})
				if err != nil || found.Total != 1 {
					s.Errorf("%d jobs need attention, %v", found.Total, err)
				}
			}, test.job...)
		})
	}
}

func TestStepRetry_MarksTheJobAsFailing(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		var err error
		if !s.deployed.Load() {
			err = work.Retry(time.Hour, work.Code("down", errors.New("503")))
		}
		return nil, errors.Join(s.do(work.Scope(ctx, "order"), "charge", err), s.listen(ctx, "shipped"))
	}, func(s *scenario) {
		if failing := s.suspends().FailingSteps; len(failing) != 1 || failing[0].Step != "order/charge" || failing[0].Code != "down" {
			s.Errorf("the failing steps are %+v", failing)
		}
		s.deployed.Store(true)
		_, err := s.r.UpdateProcess(s.Context(), "job", registry.ProcessUpdate{NotBefore: new(registry.Moment)}) // process release
		check(s.T, err)
		if failing := s.suspends().FailingSteps; len(failing) > 0 {
			s.Errorf("after the release the failing steps are %+v", failing)
		}
		s.did("charge charge")
	})
}

func TestStepRetry_ShutdownDoesNotShortenTheBackoff(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.do(ctx, "charge", work.Retry(time.Hour, errors.New("503")))
	}, func(s *scenario) {
		s.suspends()
		// Another worker has the job when it shuts down.
		claim, err := s.r.ClaimProcessLease(s.Context(), "job", registry.LeaseOwnerIdentity{OwnerID: "other", IncarnationID: "1"}, 1000)
		check(s.T, err)
		completion := registry.ProcessLeaseCompletion{ProcessID: "job", LeaseToken: claim.Acquired.LeaseToken}
		check(s.T, s.r.ReleaseForRetry(s.Context(), completion, registry.Retry{}))
		s.suspends()
		s.ran(2, 0)
		s.did("charge")
	})
}

func TestStepRetry_SignalDoesNotShortenTheBackoff(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.asGroup(ctx,
			func(ctx context.Context) error { return s.do(ctx, "charge", work.Retry(time.Hour, nil)) },
			func(ctx context.Context) error { return s.listen(ctx, "approve") })
	}, func(s *scenario) {
		s.suspends()
		s.signal("other", nil)
		s.suspends()
		s.did("charge")
	})
}

func TestDo_TimeoutsPanicsAndSnoozes(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, timeout := work.Do(ctx, s.run, "slow", s.slow("slow", time.Hour), work.StepTimeout(time.Second), work.StepAttempts(2))
		_, panicked := work.Do(ctx, s.run, "panics", func(context.Context) (any, error) { panic("oops") }, work.StepAttempts(1))
		_, snoozed := work.Do(ctx, s.run, "snoozes", func(context.Context) (any, error) {
			if s.note("snoozes") < 3 {
				return nil, work.Snooze(time.Minute)
			}
			return nil, nil
		}, work.StepAttempts(1))
		return []string{codeOf(timeout), codeOf(panicked), codeOf(snoozed)}, nil
	}, func(s *scenario) {
		s.completes("[step_timeout panic <nil>]")
		s.did("slow slow snoozes snoozes snoozes")
	})
}

func TestDo_ReplaysAnInterruption(t *testing.T) {
	charge := func(ctx context.Context, s script) error {
		ctx, cancel := work.WithTimeout(ctx, s.run, "limit", time.Second)
		defer cancel()
		takes := time.Minute
		if s.run.Attempt() > 1 || s.deployed.Load() {
			takes = time.Millisecond
		}
		_, err := work.Do(ctx, s.run, "card", s.slow("card", takes))
		return err
	}
	play(t, func(ctx context.Context, s script) (any, error) {
		return codeOf(charge(ctx, s)), errors.Join(s.do(ctx, "notify", nil), s.nap(ctx))
	}, func(s *scenario) {
		s.completes(work.FailureInterrupted)
		s.did("card notify")
	})
	play(t, func(ctx context.Context, s script) (any, error) { return "paid", charge(ctx, s) }, func(s *scenario) {
		s.fails(work.FailureWorkflowTimeout, "card")
		check(s.T, s.resume(registry.Continuation{}))
		s.completes("paid")
		s.did("card card")
	})
}

func TestDo_GroupReportsTheSameErrorInEveryReplay(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		fail := func(name string, after time.Duration) func(context.Context) error {
			return func(ctx context.Context) error {
				_, err := work.Do(ctx, s.run, name, func(context.Context) (any, error) { time.Sleep(after); return nil, work.Fail(name, nil) })
				return err
			}
		}
		first := s.asGroup(ctx, fail("late", time.Second), fail("early", 500*time.Millisecond), func(ctx context.Context) error {
			_, err := work.Do(ctx, s.run, "cut", s.slow("cut", time.Hour))
			return err
		})
		return nil, errors.Join(s.do(ctx, "after "+codeOf(first), nil), s.nap(ctx))
	}, func(s *scenario) {
		s.completes("<nil>")
		s.did("cut after early")
	})
}

func TestDo_OnlyCleanupRunsAfterCancel(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		for i := range 5 {
			_, _ = work.Do(ctx, s.run, fmt.Sprint("letter ", i), func(ctx context.Context) (any, error) {
				if s.note("letter") == 2 {
					return nil, work.Cancel(ctx, s.r, "job", "enough")
				}
				return nil, nil
			})
		}
		_, err := work.Do(context.WithoutCancel(ctx), s.run, "refund", func(context.Context) (any, error) {
			if s.note("refund") == 1 {
				return nil, work.Retry(30*time.Second, nil)
			}
			return nil, nil
		})
		return "three letters were skipped", err
	}, func(s *scenario) {
		s.fails("", "cancelled: enough")
		s.did("letter letter refund refund")
	}, work.LimitKeys("post"))
}

func TestCancellation_ArrivesAtOnceInATest(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "slow", s.slow("slow", time.Hour))
	}, func(s *scenario) {
		time.Sleep(time.Millisecond)
		check(s.T, work.Cancel(s.Context(), s.r, "job", ""))
		time.Sleep(time.Millisecond)
		if state := s.record().Status.State; state != registry.StateCancelled {
			s.Errorf("the job is %s", state)
		}
	})
}

func TestDo_EngineErrorEndsTheAttempt(t *testing.T) {
	t.Run("a result that no longer decodes", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			if !s.deployed.Load() {
				return "card", errors.Join(s.do(ctx, "card", nil), s.listen(ctx, "go"))
			}
			if _, err := work.Do(ctx, s.run, "card", func(context.Context) (int, error) { return 1, nil }); err != nil {
				_ = s.do(ctx, "wallet", nil)
			}
			return "wallet", nil
		}, func(s *scenario) {
			s.suspends()
			s.deployed.Store(true)
			s.signal("go", nil)
			time.Sleep(2 * time.Second)
			if failure := s.record().Runs.LastFailure; failure == nil || failure.Code != work.FailureStepChanged {
				s.Errorf("the last failure is %+v", failure)
			}
			s.deployed.Store(false) // a rollback
			s.completes("card")
			s.did("card")
		})
	})
	for name, value := range map[string]any{"a result without a JSON form": math.NaN(), "a result that is too large": strings.Repeat("x", registry.MaxValueBytes)} {
		t.Run(name, func(t *testing.T) {
			if name == "a result that is too large" {
				slowtest.Mark(t)
			}
			play(t, func(ctx context.Context, s script) (any, error) {
				if _, err := work.Do(ctx, s.run, "card", func(context.Context) (any, error) { s.note("card"); return value, nil }); err != nil {
					_ = s.do(ctx, "wallet", nil)
				}
				return "wallet", nil
			}, func(s *scenario) {
				s.fails(work.FailureOutput, "card")
				s.did("card")
			})
		})
	}
}

func TestIdempotencyKey_NeedsAStepContext(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Do(ctx, s.run, "charge", func(context.Context) (string, error) { return work.IdempotencyKey(ctx), nil }, work.StepAttempts(1))
		return nil, err
	}, func(s *scenario) { s.fails(work.FailurePanic, "needs the context that work.Do passes") })
}
