package work_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// inBranches runs functions with work.Go, and returns as soon as one fails.
func (s script) inBranches(ctx context.Context, functions ...func(context.Context) error) error {
	var branches []*work.Future[any]
	for _, function := range functions {
		branches = append(branches, work.Go(ctx, s.run, func(ctx context.Context) (any, error) { return nil, function(ctx) }))
	}
	_, err := work.All(ctx, branches...)
	return err
}

func TestWait_LetsConcurrentStepsFinish(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.inBranches(ctx, func(ctx context.Context) error { return s.listen(ctx, "reply") }, func(ctx context.Context) error {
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
}

func TestWait_ResolvesWithoutSuspensionBesideALongStep(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return nil, s.inBranches(ctx,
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
		return nil, s.inBranches(ctx,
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
			approval, err := work.OnSignal[string](work.Scope(ctx, part), s.run, "approve").Await(ctx)
			got = append(got, approval)
			if err != nil {
				return nil, err
			}
			_ = s.do(ctx, "pay "+part, nil)
		}
		unawaited := work.OnSignal[string](ctx, s.run, "approve")
		third, err := work.OnSignal[string](work.Scope(ctx, "third"), s.run, "approve").Await(ctx)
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
		s.warns("cannot decode the value for signal 'third/approve' into string")
		s.logs("does not decode", 1)
	})
}

func TestQuestion_UndecodableAnswerIsAskedAgain(t *testing.T) {
	for _, result := range []string{"true false", "false true"} {
		t.Run(result, func(t *testing.T) {
			var numbers []uint64
			play(t, func(ctx context.Context, s script) (any, error) {
				answer, err := work.Question[bool](ctx, s.run, "ok?", 5*time.Minute, func(_ context.Context, number uint64) error {
					numbers = append(numbers, number)
					return nil
				}).Await(ctx)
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
				s.warns("cannot decode the value for question 'ok?' into bool")
			})
		})
	}
}

func TestTimer_KeepsItsDeadlineAfterADeploy(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		grace := 10 * time.Minute
		if s.deployed.Load() {
			grace = time.Second
		}
		timer := work.Timer(ctx, s.run, "grace", grace)
		if err := s.nap(ctx); err != nil {
			return nil, err
		}
		_, err := timer.Await(ctx)
		return nil, errors.Join(err, s.do(ctx, "erase", nil))
	}, func(s *scenario) {
		s.suspends()
		s.deployed.Store(true)
		time.Sleep(9 * time.Minute)
		s.did("")
		time.Sleep(time.Minute)
		s.did("erase")
		s.completes("<nil>")
	})
}

func TestWait_RejectsANativeDeadline(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		return nil, s.listen(ctx, "approve")
	}, func(s *scenario) {
		s.fails(work.FailureInvalidStep, "work.StepTimeout or work.WithTimeout")
	})
}

func TestFuture_IsAwaitedAgainAfterATimeout(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		timer := work.Timer(ctx, s.run, "timer", time.Minute)
		limited, cancel := work.WithTimeout(ctx, s.run, "patience", time.Second)
		defer cancel()
		_, first := timer.Await(limited)
		_, err := timer.Await(ctx)
		return codeOf(first), err
	}, func(s *scenario) { s.completes(work.FailureInterrupted) })
}
