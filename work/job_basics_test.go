package work_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

var errBusy = errors.New("busy")

// submit submits a job with the id of its kind.
func submit(t *testing.T, r work.Registry, kind string, input any, opts ...work.Option) {
	t.Helper()
	_, err := work.Submit(t.Context(), r, kind, input, append([]work.Option{work.ID(kind)}, opts...)...)
	check(t, err)
}

// aDay ends after a day, which takes some seconds: see worktest.
func aDay(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
	t.Cleanup(cancel)
	return ctx
}

// mustResult waits for the end of a job, and checks its result.
func mustResult[T comparable](t *testing.T, r work.Registry, id string, want T) {
	t.Helper()
	if got, err := work.Await[T](aDay(t), r, id); err != nil || got != want {
		t.Errorf("%s ended with %v, %v, want %v", id, got, err, want)
	}
}

// TestDo_RunsOnce: over failures of a step and of the handler, and in a loop.
func TestDo_RunsOnce(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		total := 0
		for _, item := range []string{"bread", "milk", "salt"} {
			price, err := work.Do(work.Scope(ctx, item), s.run, "buy", func(context.Context) (int, error) {
				if s.note(item) < 3 && item == "milk" {
					return 0, errors.New("sold out")
				}
				return len(item), nil
			})
			if err != nil {
				return nil, err
			}
			if item == "milk" && s.run.Attempt() == 1 {
				return nil, errBusy
			}
			total += price
		}
		return total, nil
	}, func(s *scenario) {
		s.completes("13")
		s.did("bread milk milk milk salt")
		s.ran(2, 1)
	})
}

// TestWait_ReleasesTheWorker: for signals, a time and another job. One slot is
// enough for all of them, and waiting is no failure.
func TestWait_ReleasesTheWorker(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "approval", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			first, err := work.OnSignal[string](ctx, run, "approve").Await(ctx)
			if err != nil {
				return "", err
			}
			second, err := work.OnSignal[string](work.Scope(ctx, "second"), run, "approve").Await(ctx)
			return first + second, err
		})
		work.Handle(w, "reminder", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			for i := range 2 {
				if _, err := work.Timer(ctx, run, fmt.Sprint(i), time.Hour).Await(ctx); err != nil {
					return "", err
				}
			}
			return "wake up", nil
		})
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			return work.AwaitChild[string](ctx, run, "reminder")
		})
	}, func(t *testing.T, r work.Registry) {
		submitted := time.Now()
		submit(t, r, "approval", nil)
		submit(t, r, "reminder", nil)
		submit(t, r, "parent", nil)
		time.Sleep(time.Minute)
		for _, id := range []string{"approval", "reminder", "parent"} {
			if job, err := work.Status(t.Context(), r, id); err != nil || job.Runs.Parked == nil || job.Runs.Attempts != 1 || job.Runs.Failures != 0 {
				t.Errorf("%+v, %v", job, err)
			}
		}
		check(t, work.Signal(t.Context(), r, "approval", "other", "no"))
		check(t, work.Signal(t.Context(), r, "approval", "approve", "yes, "))
		check(t, work.Signal(t.Context(), r, "approval", "approve", "really"))
		mustResult(t, r, "approval", "yes, really")
		mustResult(t, r, "parent", "wake up")
		if took := time.Since(submitted); took < 2*time.Hour || took > 2*time.Hour+10*time.Second {
			t.Errorf("the reminder came after %v", took)
		}
		if job, err := work.Status(t.Context(), r, "reminder"); err != nil || job.Runs.Failures != 0 || job.Runs.Attempts != 3 {
			t.Errorf("%+v, %v", job, err)
		}
	}, work.WithConcurrency(1))
}

// TestWait_AtMostOnceJobCannotSuspend: nobody could go on with it.
func TestWait_AtMostOnceJobCannotSuspend(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "once", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			return work.Timer(ctx, run, "sleep", time.Hour).Await(ctx)
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "once", nil, work.Once())
		_, err := work.Await[any](aDay(t), r, "once")
		var failed *work.Failure
		if !errors.As(err, &failed) || failed.Code != work.FailureCannotWait {
			t.Errorf("it ended with %v", err)
		}
	})
}

// TestDurableCalls_OutsideAJob: what is known of it, and how it is stopped.
func TestDurableCalls_OutsideAJob(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "import", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			check(t, run.Progress(map[string]int{"rows": 1}))
			check(t, run.Progress(map[string]int{"rows": 2}))
			<-ctx.Done()
			return nil, context.Cause(ctx)
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "import", nil, work.After(time.Minute))
		if job, err := work.Status(t.Context(), r, "import"); err != nil || job.Progress != nil || job.State != registry.StateRunning || job.Runs.NotBeforeMs == 0 {
			t.Errorf("before it begins: %+v, %v", job, err)
		}
		time.Sleep(2 * time.Minute)
		if job, err := work.Status(t.Context(), r, "import"); err != nil || string(job.Progress) != `{"rows":2}` {
			t.Errorf("while it runs: %+v, %v", job, err)
		}
		check(t, work.Cancel(t.Context(), r, "import", "too late"))
		_, err := work.Await[any](aDay(t), r, "import")
		var failed *work.Failure
		if !errors.As(err, &failed) || failed.State != registry.StateCancelled || failed.Message != "too late" {
			t.Errorf("it ended with %v", err)
		}
		if err := work.Signal(t.Context(), r, "import", "go on", nil); !errors.Is(err, registry.ErrTerminal) {
			t.Errorf("a signal for a job that has ended: %v", err)
		}
	})
}

// TestCancel_FinishesIdleJobsAtOnce: no worker has to come for that.
func TestCancel_FinishesIdleJobsAtOnce(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "waits", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			return work.OnSignal[any](ctx, run, "never").Await(ctx)
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "waits", nil)
		submit(t, r, "later", nil, work.After(time.Hour))
		time.Sleep(time.Minute)
		for _, id := range []string{"waits", "later"} {
			check(t, work.Cancel(t.Context(), r, id, "not needed"))
			if job, err := work.Status(t.Context(), r, id); err != nil || job.State != registry.StateCancelled {
				t.Errorf("%+v, %v", job, err)
			}
			if err := work.Cancel(t.Context(), r, id, "still not needed"); !errors.Is(err, registry.ErrTerminal) {
				t.Errorf("a request for what has ended: %v", err)
			}
		}
	})
}

// TestMiddleware: it sees each attempt with its error, the first one outermost,
// and the handler gets its context.
func TestMiddleware(t *testing.T) {
	type key struct{}
	var calls []string
	around := func(name string) work.Middleware {
		return func(ctx context.Context, run *work.Run, next func(context.Context) error) error {
			calls = append(calls, name)
			err := next(context.WithValue(ctx, key{}, name))
			calls = append(calls, fmt.Sprint(name, " ", err))
			return err
		}
	}
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "email", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			if run.Attempt() == 1 {
				return nil, errors.New("busy")
			}
			return ctx.Value(key{}), nil
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "email", nil)
		mustResult(t, r, "email", "inner")
	}, work.WithMiddleware(around("outer"), around("inner")))
	if got := strings.Join(calls, ", "); got != "outer, inner, inner busy, outer busy, outer, inner, inner <nil>, outer <nil>" {
		t.Errorf("called: %s", got)
	}
}

// TestRetry_IsOnTime: also after a time that is short.
func TestRetry_IsOnTime(t *testing.T) {
	for _, after := range []time.Duration{10 * time.Millisecond, 1500 * time.Millisecond, time.Minute} {
		worktest.Run(t, func(w *work.Worker) {
			var failed time.Time
			work.Handle(w, "email", func(_ context.Context, run *work.Run, _ any) (time.Duration, error) {
				if run.Attempt() == 1 {
					failed = time.Now()
					return 0, work.Retry(after, errors.New("busy"))
				}
				return time.Since(failed), nil
			})
		}, func(t *testing.T, r work.Registry) {
			submit(t, r, "email", nil)
			if waited, err := work.Await[time.Duration](aDay(t), r, "email"); err != nil || waited < after || waited > after+20*time.Millisecond {
				t.Errorf("it was to wait for %v, and waited for %v, %v", after, waited, err)
			}
		})
	}
}
