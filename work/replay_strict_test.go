package work_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// diverges waits until the job shows a divergence.
func (s *scenario) diverges(texts ...string) {
	s.Helper()
	time.Sleep(5 * time.Minute)
	runs := s.record().Runs
	if runs.LastFailure == nil || runs.LastFailure.Code != work.FailureReplayDiverged || runs.Failures != 0 {
		s.Fatalf("the job has %d failures, the last %+v; want a divergence that does not count", runs.Failures, runs.LastFailure)
	}
	for _, text := range texts {
		if !strings.Contains(runs.LastFailure.Message, text) {
			s.Errorf("the failure %q does not mention %s", runs.LastFailure.Message, text)
		}
	}
}

// renamedStep calls a step that the deploy renames.
func renamedStep(ctx context.Context, s script) (any, error) {
	name := "charge"
	if s.deployed.Load() {
		name = "pay"
	}
	return nil, errors.Join(s.do(ctx, name, nil), s.nap(ctx))
}

// Covers G14.
func TestStrict_DivergesUntilTheCodeIsRolledBack(t *testing.T) {
	play(t, renamedStep, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		entries := len(s.entries())
		s.diverges("'pay'", "'charge'")
		if now := len(s.entries()); now != entries {
			s.Errorf("the replay has written %d entries", now-entries)
		}
		s.deployed.Store(false)
		s.completes("<nil>")
		s.did("charge")
	}, work.Attempts(1))
}

func TestStrict_DivergesWithinAShortAttemptTimeout(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if err := s.take(ctx, "prepare", 3*time.Second); err != nil {
			return nil, err
		}
		return renamedStep(ctx, s)
	}, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		s.diverges("'pay'", "'charge'")
		s.deployed.Store(false)
		s.completes("<nil>")
	}, work.AttemptTimeout(5*time.Second), work.Attempts(2))
}

func TestStrict_OperatorMakesAJobLenient(t *testing.T) {
	play(t, renamedStep, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		s.diverges()
		_, err := s.r.UpdateProcess(s.Context(), "job", registry.ProcessUpdate{Lenient: true})
		check(s.T, err)
		s.completes("<nil>")
		s.did("charge pay")
	})
}

func TestStrict_ReturningEarlyDiverges(t *testing.T) {
	for name, err := range map[string]error{"a result": nil, "a final failure": work.Fail("no", errors.New("no"))} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if s.replaying() {
					return nil, err
				}
				return nil, errors.Join(s.do(ctx, "charge", nil), s.nap(ctx))
			}, func(s *scenario) { s.diverges("no further call", "'charge'") })
		})
	}
}

func TestStrict_CallsInAnotherOrderDiverge(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		names := []string{"a", "b"}
		if s.replaying() { // as a loop over a map may
			slices.Reverse(names)
		}
		return nil, errors.Join(s.do(ctx, names[0], nil), s.do(ctx, names[1], nil), s.nap(ctx))
	}, func(s *scenario) { s.diverges("expected step 'a'", "found step 'b'") })
}

func TestStrict_NewJobsKnowTheirVersionAfterParallelSteps(t *testing.T) {
	playStrict(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "items", []int{1, 2}, 2, func(ctx context.Context, _ int) (any, error) {
			return nil, s.take(ctx, "a", time.Second)
		})
		return s.run.HandlerVersion(), errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.completes("1")
	})
}

func TestCancellation_ReachesAStrictReplayWhereItStopped(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		_ = s.do(ctx, "reserve", nil)
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		err := s.listen(ctx, "paid")
		if codeOf(err) == work.FailureInterrupted {
			cleanup := context.WithoutCancel(ctx)
			return nil, errors.Join(s.do(cleanup, "release", nil), s.nap(cleanup), s.do(cleanup, "notify", nil))
		}
		return nil, err
	}, func(s *scenario) {
		s.suspends()
		s.cancel()
		s.isCanceled()
		s.did("reserve release notify")
		for _, entry := range s.entries() {
			if want := entry.Name == "release" || entry.Name == "notify"; entry.Cleanup != want {
				s.Errorf("the %s of %q has cleanup %t", entry.Kind, entry.Name, entry.Cleanup)
			}
		}
	}, work.CleanupTimeout(time.Hour))
}

func TestCancellation_CleanupOfADivergedJobRunsAfterARollback(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := renamedStep(ctx, s)
		if ctx.Err() != nil && !errors.Is(err, work.ErrWaiting) {
			return nil, s.do(context.WithoutCancel(ctx), "refund", nil)
		}
		return nil, err
	}, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		s.cancel()
		s.diverges("'pay'", "'charge'")
		s.deployed.Store(false)
		s.isCanceled()
		s.did("charge refund")
	}, work.CleanupTimeout(time.Hour))
}

// spawnSlowChild starts a job of the same kind, in which runAsChild takes a while.
func (s script) spawnSlowChild(ctx context.Context, opts ...work.Option) *work.Future[string] {
	return work.Spawn[string](ctx, s.run, "child", "job", nil, opts...)
}

func (s script) runAsChild(ctx context.Context) (any, error) {
	return work.Do(ctx, s.run, "pay", s.slow("pay", 3500*time.Millisecond))
}

func TestCancellation_InterruptedWaitForAChildCanBeRepeated(t *testing.T) {
	for name, again := range map[string]func(context.Context, *work.Future[string]) (string, error){
		"Await": func(ctx context.Context, child *work.Future[string]) (string, error) { return child.Await(ctx) },
		"Settle": func(ctx context.Context, child *work.Future[string]) (string, error) {
			values, err := work.Settle(ctx, child).Await(ctx)
			return strings.Join(values, ""), err
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				if s.run.ID() != "job" {
					return s.runAsChild(ctx)
				}
				child := s.spawnSlowChild(ctx)
				var codes []string
				for i := range 2 {
					limited, cancel := work.WithTimeout(ctx, s.run, fmt.Sprint("limit ", i), time.Millisecond)
					_, err := child.Await(limited)
					codes = append(codes, codeOf(err))
					cancel()
				}
				value, err := again(ctx, child)
				return append(codes, value), errors.Join(err, s.nap(ctx))
			}, func(s *scenario) { s.completes("[interrupted interrupted pay]") })
		})
	}
}

// Covers G15.
func TestCancellation_SparesACompensatingChild(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() == "job" {
			return s.spawnSlowChild(ctx, work.Compensating()).Await(ctx)
		}
		_, err := s.runAsChild(ctx)
		return nil, errors.Join(err, s.do(ctx, "refund", nil))
	}, func(s *scenario) {
		time.Sleep(time.Second)
		s.cancel()
		time.Sleep(time.Minute)
		s.isCanceled()
		s.did("pay refund")
	})
}

func TestCancellation_IsNotWithheldBeyondTheCleanupTime(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_ = s.do(ctx, "reserve", nil)
		limited, cancel := work.WithTimeout(ctx, s.run, "limit", 2*time.Minute)
		defer cancel()
		_ = s.take(limited, "quote", time.Hour)
		err := s.listen(ctx, "paid")
		if codeOf(err) == work.FailureInterrupted {
			_ = s.do(context.WithoutCancel(ctx), "release", nil)
		}
		return nil, err
	}, func(s *scenario) {
		time.Sleep(10 * time.Minute)
		s.cancel()
		time.Sleep(10 * time.Minute)
		s.did("reserve quote release")
	}, work.CleanupTimeout(time.Minute))
}

func TestCancellation_EndsABackoff(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		mail := s.start(ctx, "mail", 2*time.Second)
		err := s.do(ctx, "charge", errors.New("503"), work.StepBackoff(time.Hour, time.Hour))
		if codeOf(err) == work.FailureInterrupted {
			return nil, s.do(context.WithoutCancel(ctx), "release", nil)
		}
		_, mailed := mail.Await(ctx)
		return nil, errors.Join(err, mailed)
	}, func(s *scenario) {
		time.Sleep(5 * time.Minute)
		s.cancel()
		s.isCanceled()
		s.didInAnyOrder("charge mail release")
	}, work.CleanupTimeout(10*time.Minute))
}

func TestStrict_MapSurvivesEveryKillPoint(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		s := &scenario{T: t, r: r, options: []work.HandlerOption{work.HandlerVersion(1)}}
		submit(t, r, "job", nil)
		start(func(w *work.Worker, _ work.Registry) {
			s.setup(func(ctx context.Context, s script) (any, error) {
				_, err := work.Map(ctx, s.run, "m", make([]int, 6), 3, func(ctx context.Context, _ int) (any, error) { return nil, s.do(ctx, "a", nil) })
				return "ok", err
			})(w)
		})
		s.completes("ok")
	})
}

func TestContinue_FailedItemKeepsItsPlaceInAMap(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "m", []int{3, 5, 7, 11, 13, 17}, 2, func(ctx context.Context, ms int) (any, error) {
			return work.Do(ctx, s.run, "x", func(context.Context) (any, error) {
				time.Sleep(time.Duration(ms) * time.Millisecond)
				if ms == 3 {
					return nil, s.down()
				}
				return nil, nil
			})
		})
		return nil, err
	}, func(s *scenario) {
		s.fails("down", "503")
		check(s.T, s.resume(registry.Continuation{From: "work.end"}))
		s.completes("<nil>")
	})
}

func TestContinue_StrictJobStaysStrict(t *testing.T) {
	play(t, renamedStep, func(s *scenario) {
		s.suspends()
		check(s.T, work.Cancel(s.Context(), s.r, "job", "stop"))
		s.deployed.Store(true)
		check(s.T, s.resume(registry.Continuation{}))
		s.diverges("'pay'", "'charge'")
		s.did("charge")
	})
}

func TestContinue_KeepsATimeoutThatTheJobHasHandled(t *testing.T) {
	for name, option := range map[string]work.Option{"once": work.Once(), "control": work.Attempts(1)} {
		t.Run(name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (any, error) {
				limited, cancel := work.WithTimeout(ctx, s.run, "limit", 10*time.Second)
				defer cancel()
				choice := "confirm"
				_ = s.take(limited, "a", time.Minute)
				if limited.Err() != nil {
					choice = "refund"
				}
				if err := s.do(ctx, choice, nil); err != nil {
					return nil, err
				}
				return choice, s.do(ctx, "mail", s.down())
			}, func(s *scenario) {
				s.fails("down", "503")
				check(s.T, s.resume(registry.Continuation{IncludeOnce: true}))
				s.completes("refund")
			}, option)
		})
	}
}

func TestMap_ReportsASuspensionBeforeAFailure(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		_, err := work.Map(ctx, s.run, "m", []bool{true, false}, 2, func(ctx context.Context, fails bool) (any, error) {
			if fails {
				return nil, s.do(ctx, "a", s.down())
			}
			return nil, s.shortNap(ctx)
		})
		if !errors.Is(err, work.ErrWaiting) {
			s.note("alarm")
		}
		return nil, err
	}, func(s *scenario) {
		s.fails("down", "503")
		s.did("a alarm")
	})
}

func TestCancellation_IsNotReportedWhileItIsWithheld(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if _, canceled := s.run.CancelRequested(); canceled {
			return nil, work.ErrCancelRequested
		}
		_ = s.do(ctx, "reserve", nil)
		err := s.listen(ctx, "paid")
		if _, canceled := s.run.CancelRequested(); canceled {
			_ = s.do(context.WithoutCancel(ctx), "release", nil)
		}
		return nil, err
	}, func(s *scenario) {
		s.suspends()
		s.cancel()
		s.isCanceled()
		s.did("reserve release")
	}, work.CleanupTimeout(time.Hour))
}
