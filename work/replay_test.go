package work_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestReplay_ReportsStepsThatWouldRunAgain(t *testing.T) {
	steps := func(names ...string) scenarioHandler {
		return func(ctx context.Context, s script) (_ any, err error) {
			for _, name := range names {
				switch name {
				case "nap":
					err = s.nap(ctx)
				case "retried":
					_, err = work.Do(ctx, s.run, name, func(ctx context.Context) (any, error) {
						return nil, errors.Join(s.do(ctx, "inner", nil), work.Retry(time.Hour, nil))
					})
				case "a as int":
					_, err = work.Do(ctx, s.run, "a", func(context.Context) (int, error) { return s.note(name), nil })
				case "guarded":
					if version, _ := work.Version(ctx, s.run, "change", 1); version == 1 {
						err = s.do(ctx, name, nil)
					}
				default:
					err = s.do(ctx, name, nil)
				}
				if err != nil {
					return nil, err
				}
			}
			return nil, nil
		}
	}
	var completed, retrying []byte
	play(t, steps("a", "nap", "b", "c"), func(s *scenario) { s.completes("<nil>"); completed = s.history() })
	play(t, steps("a", "b", "retried"), func(s *scenario) { s.suspends(); retrying = s.history() })
	for _, test := range []struct {
		name    string
		history []byte
		handler scenarioHandler
		// want lists the repeated, unused and next steps, and whether there is a problem.
		want string
	}{
		{"the same code", completed, steps("a", "nap", "b", "c"), "[] [] [] false"},
		{"another order", completed, steps("c", "b", "a", "nap"), "[] [] [] false"},
		{"two renamed steps", completed, steps("A", "nap", "b", "C"), "[A C] [a c] [] true"},
		{"a guarded new step", completed, steps("a", "guarded", "nap", "b", "c"), "[] [] [] false"},
		{"another type", completed, steps("a as int"), "[] [b c nap] [] true"},
		{"a step that resumes", retrying, steps("a", "b", "retried"), "[] [] [] false"},
		{"a new step in the past", retrying, steps("a", "new", "b", "retried"), "[new] [] [] true"},
		{"a new step in the future", retrying, steps("a", "b", "retried", "new"), "[] [] [] false"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := &scenario{T: t}
			r := worktest.Replay(t, test.history, s.setup(test.handler))
			if got := fmt.Sprint(r.Repeated, r.Unused, r.Next, r.Err() != nil); got != test.want {
				t.Errorf("%s, want %s: %v", got, test.want, r.Err())
			}
			s.did("")
		})
	}
}

func TestReplay_StopsWhereTheJobWouldResume(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		if _, err := s.step(ctx, "a", "a", nil); err != nil || !s.deployed.Load() {
			return nil, errors.Join(err, errBusy)
		}
		return s.step(ctx, "b", "b", nil)
	}
	var history []byte
	play(t, handler, func(s *scenario) { s.fails(work.FailureHandler, "busy"); history = s.history() }, work.Attempts(1))
	s := &scenario{T: t}
	if r := worktest.Replay(t, history, s.setup(handler)); r.Err() != nil || !errors.Is(r.Returned, errBusy) {
		t.Errorf("the recorded failure is a problem: %+v", r)
	}
	s.deployed.Store(true)
	if r := worktest.Replay(t, history, s.setup(handler)); r.Err() != nil || fmt.Sprint(r.Next) != "[b]" {
		t.Errorf("%+v", r)
	}
	s.did("")
}

// The registry of a replay stores no schedules, and the setup is usually that of the real worker.
func TestReplay_IgnoresSchedules(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) { return nil, s.do(ctx, "a", nil) }
	var history []byte
	play(t, handler, func(s *scenario) {
		s.completes("<nil>")
		history = s.history()
	})
	report := worktest.Replay(t, history, func(w *work.Worker) {
		new(scenario).setup(handler)(w)
		work.Schedule(w, "nightly", "0 3 * * *", "job", nil)
	})
	check(t, report.Err())
}
