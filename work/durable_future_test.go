package work_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestWait_LetsConcurrentStepsFinish(t *testing.T) {
	for name, wait := range map[string]func(context.Context, script) error{
		"OnSignal": func(ctx context.Context, s script) error { return s.listen(ctx, "reply") },
		"WaitFor": func(ctx context.Context, s script) error {
			_, err := work.WaitFor[any](ctx, s.run, "reply")
			return err
		},
	} {
		// The longest pause makes the goroutine miss the first suspension.
		for _, pause := range []time.Duration{0, 100 * time.Millisecond, time.Second} {
			t.Run(fmt.Sprint(name, " ", pause), func(t *testing.T) {
				play(t, func(ctx context.Context, s script) (any, error) {
					return nil, group(ctx, func(ctx context.Context) error { return wait(ctx, s) }, func(ctx context.Context) error {
						time.Sleep(pause)
						_, err := work.Do(ctx, s.run, "request", s.slow("request", 3*time.Second))
						return errors.Join(err, s.do(ctx, "log", nil))
					})
				}, func(s *scenario) {
					s.suspends()
					s.did("request log")
					s.signal("reply", nil)
					s.completes("<nil>")
					s.ran(2, 0)
				})
			})
		}
	}
}

func TestWait_ResolvesWithoutSuspensionBesideALongStep(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx,
			func(ctx context.Context) error {
				return errors.Join(s.listen(ctx, "go"), s.nap(ctx), s.do(ctx, "fast", nil))
			},
			func(ctx context.Context) error {
				_, err := work.Do(ctx, s.run, "slow", s.slow("slow", 2*time.Minute))
				return errors.Join(err, s.do(ctx, "last", nil))
			})
	}, func(s *scenario) {
		time.Sleep(time.Second)
		s.signal("go", nil)
		s.completes("<nil>")
		s.did("slow fast last")
		s.ran(1, 0)
	})
}

func TestTimer_WakesAJobThatAlsoAwaitsASignal(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, group(ctx,
			func(ctx context.Context) error { return s.listen(ctx, "approve") },
			func(ctx context.Context) error { return errors.Join(s.nap(ctx), s.do(ctx, "remind", nil)) })
	}, func(s *scenario) {
		s.suspends()
		s.did("")
		time.Sleep(time.Minute)
		s.suspends()
		s.did("remind")
	})
}

// Covers G23.
func TestSignal_IsConsumedOnce(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		var got []string
		for _, part := range []string{"a", "b"} {
			approval, err := work.Do(ctx, s.run, "clear "+part, func(ctx context.Context) (string, error) {
				return work.OnSignal[string](ctx, s.run, "approve").Await(ctx)
			})
			got = append(got, approval)
			if err != nil {
				return nil, err
			}
			_ = s.do(ctx, "pay "+part, nil)
		}
		unawaited := work.OnSignal[string](ctx, s.run, "approve")
		third, err := work.WaitFor[string](ctx, s.run, "approve")
		fourth, _ := unawaited.Await(ctx)
		again, _ := unawaited.Await(ctx)
		return append(got, third, fourth, again), errors.Join(err, s.nap(ctx))
	}, func(s *scenario) {
		s.signal("approve", "1")
		s.suspends()
		s.did("pay a")
		for _, value := range []any{"2", 404, "3", "4"} {
			s.signal("approve", value)
		}
		s.completes("[1 2 3 4 4]")
		s.warns(`cannot decode signal "approve" into string`)
		s.logs("does not decode", 1)
	})
}

func TestQuestion_UndecodableAnswerIsAskedAgain(t *testing.T) {
	type send = func(context.Context, uint64) error
	for name, ask := range map[string]func(context.Context, *work.Run, send) (bool, error){
		"Question": func(ctx context.Context, run *work.Run, send send) (bool, error) {
			return work.Question[bool](ctx, run, "ok?", 5*time.Minute, send).Await(ctx)
		},
		"Ask": func(ctx context.Context, run *work.Run, send send) (bool, error) {
			return work.Ask[bool](ctx, run, "ok?", 5*time.Minute, send)
		},
	} {
		for _, result := range []string{"true false", "false true"} {
			t.Run(name+" "+result, func(t *testing.T) {
				var numbers []uint64
				play(t, func(ctx context.Context, s script) (any, error) {
					answer, err := ask(ctx, s.run, func(_ context.Context, number uint64) error { numbers = append(numbers, number); return nil })
					return fmt.Sprint(answer, errors.Is(err, work.ErrNoAnswer)), s.nap(ctx)
				}, func(s *scenario) {
					deadline := s.suspends().NotBeforeMs
					check(s.T, work.Answer(s.Context(), s.r, "job", numbers[0], "yes"))
					if again := s.suspends().NotBeforeMs; again != deadline || len(numbers) != 2 || numbers[0] == numbers[1] {
						s.Fatalf("sent %v, and the deadline moved from %d to %d", numbers, deadline, again)
					}
					if result == "true false" {
						check(s.T, work.Answer(s.Context(), s.r, "job", numbers[1], true))
					}
					s.completes(result)
					s.warns("cannot decode the answer")
				})
			})
		}
	}
}

func TestTimer_KeepsItsDeadlineAfterADeploy(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if !s.deployed.Load() {
			_ = s.nap(ctx)
		}
		_, err := work.Timer(ctx, s.run, "grace", 10*time.Minute).Await(ctx)
		return nil, errors.Join(err, s.do(ctx, "erase", nil))
	}, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		time.Sleep(10 * time.Minute)
		s.did("")
		s.completes("<nil>")
		s.logs("steps=[nap]", 1)
		s.warns(`["nap"]`)
	})
}

func TestWait_ReportsAContextDeadline(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		return nil, s.listen(ctx, "approve")
	}, func(s *scenario) {
		s.suspends()
		s.logs("a context deadline does not limit a wait", 1)
		s.logs("!BADKEY", 0)
	})
}

func TestVersion(t *testing.T) {
	waitFor := func(ctx context.Context, s script) error { _, err := work.WaitFor[any](ctx, s.run, "go"); return err }
	listen := func(ctx context.Context, s script) error { return s.listen(ctx, "go") }
	stepThenWait := func(ctx context.Context, s script) error { return errors.Join(s.do(ctx, "old", nil), waitFor(ctx, s)) }
	newStep := func(ctx context.Context, s script) (err error) {
		if s.deployed.Load() {
			err = s.do(ctx, "audit", nil)
		}
		return err
	}
	movedStep := func(ctx context.Context, s script) error {
		if !s.deployed.Load() {
			_ = s.do(ctx, "moved", nil)
		}
		return listen(ctx, s)
	}
	none := func(context.Context, script) error { return nil }
	for _, test := range []struct {
		name, want    string
		before, after func(context.Context, script) error
	}{
		{"the job waits before the marker", "2", listen, none},
		{"it waits there in WaitFor", "2", waitFor, none},
		{"it waits after the marker", "0", none, listen},
		{"it waits there in WaitFor, which leaves no entry", "0", none, waitFor},
		{"a new step before the marker proves nothing", "0", newStep, waitFor},
		{"it has a result after the marker", "0", none, stepThenWait},
		{"it has one that new code calls later", "0", movedStep, func(ctx context.Context, s script) (err error) {
			if s.deployed.Load() {
				err = s.do(ctx, "moved", nil)
			}
			return err
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			play(t, func(ctx context.Context, s script) (version any, _ error) {
				_ = test.before(ctx, s)
				if s.deployed.Load() {
					version, _ = work.Version(ctx, s.run, "change", 2)
				}
				return version, errors.Join(test.after(ctx, s), s.nap(ctx))
			}, func(s *scenario) {
				s.suspends()
				s.deployed.Store(true)
				s.signal("go", nil)
				s.completes(test.want)
			})
		})
	}
	t.Run("a new job gets the latest, and older code leaves it alone", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (any, error) {
			version, _ := work.Version(ctx, s.run, "change", map[bool]int{false: 2, true: 1}[s.deployed.Load()])
			return version, s.nap(ctx)
		}, func(s *scenario) {
			s.suspends()
			s.deployed.Store(true)
			time.Sleep(time.Minute)
			if runs := s.record().Runs; runs.LastFailure == nil || runs.LastFailure.Code != work.FailureStepChanged {
				s.Errorf("%+v", runs)
			}
			s.deployed.Store(false)
			s.completes("2")
		})
	})
	t.Run("a continued job may have passed it", func(t *testing.T) {
		play(t, func(ctx context.Context, s script) (version any, _ error) {
			if s.deployed.Load() {
				version, _ = work.Version(ctx, s.run, "change", 1)
			}
			return version, s.do(ctx, "charge", s.down())
		}, func(s *scenario) {
			s.fails("down", "")
			check(s.T, s.resume(registry.Continuation{}))
			s.completes("0")
		})
	})
}

func TestFuture_IsAwaitedAgainByARetriedStep(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		timer := work.Timer(ctx, s.run, "timer", time.Minute)
		return work.Do(ctx, s.run, "outer", func(ctx context.Context) (string, error) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			if s.note("outer") == 1 {
				cancel()
			}
			_, err := timer.Await(ctx)
			return "fired", err
		}, work.StepAttempts(2))
	}, func(s *scenario) { s.completes("fired") })
}
