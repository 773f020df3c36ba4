package work_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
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
					err = s.do(ctx, name, work.Retry(time.Hour, nil))
				case "a as int":
					_, err = work.Do(ctx, s.run, "a", func(context.Context) (int, error) { return s.note(name), nil })
				case "guarded":
					if s.run.HandlerVersion() == 1 {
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
		// problem is part of the report's error, or empty if the handler fits.
		problem string
	}{
		{"the same code", completed, steps("a", "nap", "b", "c"), ""},
		{"another order", completed, steps("c", "b", "a", "nap"), "expected step 'a' in turn 0, but found step 'c'"},
		{"a renamed step", completed, steps("a", "nap", "b", "C"), "but found step 'C'"},
		{"a guarded new step", completed, steps("a", "guarded", "nap", "b", "c"), ""},
		{"another type", completed, steps("a as int"), work.FailureStepChanged},
		{"a step that resumes", retrying, steps("a", "b", "retried"), ""},
		{"a new step in the past", retrying, steps("a", "new", "b", "retried"), "but found step 'new'"},
		{"a new step in the future", retrying, steps("a", "b", "retried", "new"), ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := &scenario{T: t}
			err := worktest.Replay(t, test.history, s.setup(test.handler)).Err()
			if (err == nil) != (test.problem == "") || !strings.Contains(fmt.Sprint(err), test.problem) {
				t.Errorf("got %v, want %q", err, test.problem)
			}
			s.did("")
		})
	}
}

func TestReplay_StopsWhereTheJobWouldResume(t *testing.T) {
	handler := func(ctx context.Context, s script) (any, error) {
		if err := s.do(ctx, "a", nil); err != nil || !s.deployed.Load() {
			return nil, errors.Join(err, errBusy)
		}
		return nil, s.do(ctx, "b", nil)
	}
	var history []byte
	play(t, handler, func(s *scenario) { s.fails(work.FailureHandler, "busy"); history = s.history() }, work.Attempts(1))
	s := &scenario{T: t}
	if r := worktest.Replay(t, history, s.setup(handler)); r.Err() != nil || !errors.Is(r.Returned, errBusy) {
		t.Errorf("the recorded failure is a problem: %+v", r)
	}
	s.deployed.Store(true)
	if r := worktest.Replay(t, history, s.setup(handler)); r.Err() != nil || !errors.Is(r.Returned, work.ErrWaiting) {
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
