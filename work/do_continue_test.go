package work_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (s *scenario) isRejected(advice ...string) {
	s.Helper()
	err := s.resume(registry.Continuation{})
	for _, text := range advice {
		if !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), text) {
			s.Fatalf("continue returned %v, want %q", err, text)
		}
	}
}

func TestContinue_RerunsTheCauseAndTheStepThatItInterrupted(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.do(ctx, "card", errDeclined) != nil {
			_ = s.do(ctx, "wallet", nil)
		}
		ctx, cancel := context.WithCancel(work.Scope(ctx, "deliver"))
		defer cancel()
		invoice := s.start(ctx, "invoice", time.Second)
		shipping := work.Go(ctx, s.run, func(ctx context.Context) (any, error) {
			return nil, errors.Join(s.take(ctx, "pack", time.Millisecond), s.do(ctx, "ship", s.down()))
		})
		_, err := work.All(ctx, invoice, shipping)
		return nil, err
	}, func(s *scenario) {
		s.fails("down", `"deliver/ship"`)
		check(s.T, s.resume(registry.Continuation{}))
		s.completes("<nil>")
		s.didInAnyOrder("card invoice invoice pack ship ship wallet")
	})
}

func TestContinue_GivesAStepItsAttemptsBack(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.do(ctx, "x", errors.New("503"), work.StepAttempts(2))
	}, func(s *scenario) {
		s.fails(work.FailureHandler, "503")
		check(s.T, s.resume(registry.Continuation{}))
		s.fails(work.FailureHandler, "503")
		s.did("x x x x")
	})
}

func TestContinue_AfterARefundNeedsFrom(t *testing.T) {
	for from, effects := range map[string]string{"charge": "charge ship it refund charge ship it", "work.end": "charge ship it refund ship it"} {
		for _, refundTakes := range []time.Duration{0, time.Hour} { // the slow one is interrupted
			play(t, func(ctx context.Context, s script) (any, error) {
				err := errors.Join(s.do(ctx, "charge", nil), s.do(ctx, "ship it", s.down()))
				if err != nil {
					ctx, cancel := work.WithTimeout(ctx, s.run, "limit", time.Second)
					defer cancel()
					_, _ = work.Do(ctx, s.run, "refund", s.slow("refund", refundTakes))
				}
				return nil, err
			}, func(s *scenario) {
				s.fails("down", "")
				s.isRejected(`--from 'ship it'`, `called "refund"`)
				check(s.T, s.resume(registry.Continuation{From: from, Force: true}))
				s.completes("<nil>")
				s.did(effects)
			})
		}
	}
}

func TestContinue_AfterARefundThatFailedNeedsFrom(t *testing.T) {
	for name, refund := range map[string]func(ctx context.Context, s script) error{
		"it timed out": func(ctx context.Context, s script) error {
			_, err := work.Do(ctx, s.run, "refund", s.slow("refund", time.Hour), work.StepTimeout(time.Second), work.StepAttempts(1))
			return err
		},
		"it returned an error": func(ctx context.Context, s script) error { return s.do(ctx, "refund", errDeclined) },
		"its scope is a number": func(ctx context.Context, s script) error {
			return s.do(work.Scope(ctx, "4711"), "refund", errDeclined)
		},
	} {
		order := func(ctx context.Context, s script) (any, error) {
			err := errors.Join(s.do(ctx, "charge", nil), s.do(ctx, "ship", s.down()))
			if err == nil {
				return nil, nil
			}
			return nil, errors.Join(err, refund(ctx, s))
		}
		t.Run(name, func(t *testing.T) {
			play(t, order, func(s *scenario) {
				s.fails("down", "")
				s.isRejected("--from ship", `refund" after a failure`)
				check(s.T, s.resume(registry.Continuation{From: "charge"}))
				s.completes("<nil>")
				s.did("charge ship refund charge ship")
			})
		})
	}
}

func TestContinue_RerunsTheItemsOfAMapThatAllFailed(t *testing.T) {
	items := func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "m", []string{"a", "b"}, 1, func(ctx context.Context, item string) (any, error) {
			return nil, s.do(ctx, item, s.down())
		})
		return nil, err
	}
	inAScope := func(ctx context.Context, s script) (any, error) { return items(work.Scope(ctx, "outer"), s) }
	for _, handler := range []scenarioHandler{items, inAScope} {
		play(t, handler, func(s *scenario) {
			s.fails("down", "")
			check(s.T, s.resume(registry.Continuation{}))
			s.completes("<nil>")
			s.did("a b a b")
		})
	}
}

func TestContinue_RerunsMoreInnerMapsThanAFailureCanList(t *testing.T) {
	longName := strings.Repeat("n", 200)
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, longName, make([]int, 400), 1, func(ctx context.Context, _ int) (any, error) {
			return work.Map(ctx, s.run, longName, []string{"a"}, 1, func(ctx context.Context, item string) (any, error) {
				return nil, s.do(ctx, item, s.down())
			})
		})
		return nil, err
	}, func(s *scenario) {
		s.fails("down", "")
		check(s.T, s.resume(registry.Continuation{}))
	})
}

func TestContinue_WithoutAKnownCauseNeedsFrom(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.do(ctx, "card", errDeclined) != nil {
			_ = s.do(ctx, "wallet", nil)
		}
		return nil, s.down()
	}, func(s *scenario) {
		s.fails("down", "")
		s.isRejected(`called "wallet"`, `--rerun for each caught failure that should run again: "card"`)
		bulks := s.r.(registry.Bulks)
		bulk, err := bulks.StartBulk(s.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Code: "down"}})
		check(s.T, err)
		time.Sleep(time.Second)
		if refusals, err := bulks.ListBulkRefusals(s.Context(), bulk.ID, registry.PageRequest{}); len(refusals.Items) != 1 || refusals.Items[0].Reason != "needs_from" {
			s.Errorf("the bulk left %+v, %v", refusals.Items, err)
		}
		check(s.T, s.resume(registry.Continuation{Force: true}))
		s.completes("<nil>")
		s.did("card wallet")
	})
}

func TestIdempotencyKey_ChangesOnlyWhenItsStepIsDiscarded(t *testing.T) {
	var keys []string
	play(t, func(ctx context.Context, s script) (any, error) {
		ctx = work.Scope(ctx, "order")
		_ = s.do(ctx, "reserve", nil)
		return work.Do(ctx, s.run, "charge", func(ctx context.Context) (any, error) {
			if keys = append(keys, work.IdempotencyKey(ctx)); work.IdempotencyKey(work.Scope(ctx, "fee")) == keys[len(keys)-1] {
				s.note("one key for two requests")
			}
			return nil, work.Retry(time.Minute, nil)
		}, work.StepAttempts(2))
	}, func(s *scenario) {
		same := make([]registry.Continuation, registry.MaxPastLives+1, 20)
		for _, how := range append(same, registry.Continuation{From: "work.end"}, registry.Continuation{From: "order"}, registry.Continuation{}, registry.Continuation{Restart: true}) {
			s.fails(work.FailureHandler, "")
			last := keys[len(keys)-1]
			check(s.T, s.resume(how))
			s.fails(work.FailureHandler, "")
			n := len(keys)
			if changes := how.Restart || how.From == "order"; keys[n-1] != keys[n-2] || changes == (keys[n-1] == last) {
				s.Errorf("after %+v the keys are %q, and before it %q", how, keys[n-2:], last)
			}
		}
		s.did("reserve reserve reserve")
	})
}

func TestContinue_SendsAnExpiredQuestionAgain(t *testing.T) {
	var numbers []uint64
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Question[string](ctx, s.run, "ok?", time.Minute, func(_ context.Context, n uint64) error { numbers = append(numbers, n); return nil }).Await(ctx)
	}, func(s *scenario) {
		s.fails(work.FailureNoAnswer, "")
		check(s.T, s.resume(registry.Continuation{}))
		s.suspends()
		check(s.T, work.Answer(s.Context(), s.r, "job", numbers[0], "yes"))
		s.completes("yes")
	})
	if len(numbers) != 2 || numbers[0] != numbers[1] {
		t.Errorf("sent %v", numbers)
	}
}

func TestContinue_AfterAnUnrecordedRefundNeedsFrom(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_ = s.do(ctx, "charge", nil)
		_, err := work.Do(ctx, s.run, "ship", s.slow("ship", time.Minute))
		if err != nil {
			_, _ = work.Do(context.WithoutCancel(ctx), s.run, "refund", func(context.Context) (any, error) {
				s.note("refund")
				runtime.Goexit() // leaves no entry, as a worker's death would
				return nil, nil
			})
		}
		return nil, err
	}, func(s *scenario) {
		time.Sleep(time.Second)
		check(s.T, work.Cancel(s.Context(), s.r, "job", ""))
		s.fails("", "cancelled")
		s.isRejected("--from ship")
		s.did("charge ship refund")
	})
}

func TestContinue_AfterARefundThatWasCutOffNeedsFrom(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		err := errors.Join(s.do(ctx, "charge", nil), s.do(ctx, "ship", s.down()))
		if err != nil {
			_ = s.take(ctx, "refund", time.Hour)
		}
		return nil, err
	}, func(s *scenario) {
		s.fails(registry.FailureTimeout, "")
		s.isRejected("--from ship")
		check(s.T, s.resume(registry.Continuation{From: "charge"}))
		s.completes("<nil>")
		s.did("charge ship refund charge ship")
	}, work.Timeout(time.Minute))
}

func TestContinue_AfterAFallbackInTheHandlersOwnCodeNeedsFrom(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.do(ctx, "card", errDeclined) != nil {
			s.note("wallet")
		}
		return nil, s.down()
	}, func(s *scenario) {
		s.fails("down", "")
		s.isRejected("--from card")
	})
}

func TestContinue_ResumesAStepThatACancellationHasInterrupted(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, errors.Join(s.do(ctx, "charge", nil), s.take(ctx, "ship", time.Minute))
	}, func(s *scenario) {
		time.Sleep(time.Second)
		s.cancel()
		s.isCanceled()
		check(s.T, s.resume(registry.Continuation{}))
		s.completes("<nil>")
		s.did("charge ship ship")
	})
}

func TestContinue_FinishesTheFailedUndoOfAPlainJob(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		err := errors.Join(s.do(ctx, "charge", nil), s.do(ctx, "ship", errDeclined))
		return nil, errors.Join(err, s.do(context.WithoutCancel(ctx), "refund", s.down()))
	}, func(s *scenario) {
		s.fails("declined", "503")
		s.isRejected("--rerun refund")
		check(s.T, s.resume(registry.Continuation{Rerun: &registry.Rerun{Names: []string{"refund"}}}))
		s.fails("declined", "ship")
		s.did("charge ship refund refund")
	})
}
