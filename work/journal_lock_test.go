package work_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// awaitWithCallbacks runs a job until it completes. A deadlock stops a fake clock, so tests for one use the real clock.
func (s *scenario) awaitWithCallbacks(handler scenarioHandler, log io.Writer, hooks work.Hooks) {
	s.Helper()
	s.r = memory.New()
	w := work.NewWorker(s.r, work.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	s.setup(handler)(w)
	work.Handle(w, "child", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
	submit(s.T, s.r, "job", nil)

	ctx, stop := context.WithTimeout(s.Context(), time.Minute)
	defer stop()
	go w.Run(work.ContextWithHooks(ctx, hooks))
	_, err := work.Await[any](ctx, s.r, "job")
	check(s.T, err)
}

type writerFunc func(line []byte)

func (f writerFunc) Write(line []byte) (int, error) {
	f(line)
	return len(line), nil
}

// The application's logger may need a lock that a step holds while it calls into the run.
func TestLogger_MayWaitForAGoroutineThatUsesTheRun(t *testing.T) {
	s := &scenario{T: t}
	runs := make(chan *work.Run, 1)
	log := writerFunc(func(line []byte) {
		run := <-runs
		run.Replaying(t.Context())
		runs <- run
		s.Write(line)
	})
	s.awaitWithCallbacks(func(ctx context.Context, s script) (any, error) {
		if s.runs.Load() == 1 {
			runs <- s.run
		}
		var first context.Context
		_, err := work.Do(ctx, s.run, "flaky", func(ctx context.Context) (any, error) {
			if first == nil {
				first = ctx
				return nil, work.Snooze(time.Millisecond)
			}
			if s.note("flaky") == 1 {
				return nil, errors.New("503")
			}
			return nil, nil
		}, work.StepBackoff(time.Millisecond, time.Millisecond))
		work.IdempotencyKey(first)
		return nil, err
	}, log, work.Hooks{})
	for _, line := range []string{"step failed; will retry", "stale_key"} {
		s.logs(line, 1)
	}
}

func TestHooks_MayUseTheRun(t *testing.T) {
	s := &scenario{T: t}
	var current *work.Run
	use := func(ctx context.Context, event string) {
		work.Logger(ctx, current).Info(event, "replaying", current.Replaying(ctx))
	}
	hooks := work.Hooks{
		Submit: func(ctx context.Context, _ string, _ map[string]string) (context.Context, func(work.Job, error)) {
			use(ctx, "spawning")
			return ctx, func(work.Job, error) { use(ctx, "spawned") }
		},
		Step: func(ctx context.Context, _ *work.Run, name string) (context.Context, func(work.Outcome, string, error)) {
			use(ctx, "began "+name)
			return ctx, func(work.Outcome, string, error) { use(ctx, "ended "+name) }
		},
	}
	s.awaitWithCallbacks(func(ctx context.Context, s script) (any, error) {
		current = s.run
		work.Spawn[any](ctx, s.run, "child", "child", nil, work.Detached())
		return nil, s.do(ctx, "step", nil)
	}, s, hooks)
	for _, line := range []string{"spawning", "spawned", "began step", "ended step"} {
		s.logs(line, 1)
	}
}

func TestHooks_SeeNoChildWhoseContextIsDone(t *testing.T) {
	s := &scenario{T: t}
	hooks := work.Hooks{
		Submit: func(ctx context.Context, _ string, _ map[string]string) (context.Context, func(work.Job, error)) {
			s.note("submit")
			return ctx, nil
		},
	}
	s.awaitWithCallbacks(func(ctx context.Context, s script) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		_, err := work.Spawn[any](ctx, s.run, "late", "child", nil, work.Detached()).Await(ctx)
		s.note(codeOf(err))
		return nil, nil
	}, s, hooks)
	s.did(work.FailureInterrupted)
	s.logs("did not start", 1)
}

type keyedError struct{ step context.Context }

func (e keyedError) Error() string { return "request " + work.IdempotencyKey(e.step) + " failed" }

func TestIdempotencyKey_MayBeReadByTheErrorOfItsStep(t *testing.T) {
	s := &scenario{T: t}
	s.awaitWithCallbacks(func(ctx context.Context, s script) (any, error) {
		return work.Do(ctx, s.run, "flaky", func(ctx context.Context) (any, error) {
			if s.note("flaky") == 1 {
				return nil, keyedError{ctx}
			}
			return nil, nil
		}, work.StepBackoff(time.Millisecond, time.Millisecond))
	}, s, work.Hooks{})
	s.did("flaky flaky")
}

func TestLogger_DoesNotUseUpTheTimeoutOfAStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{T: t}
		slow := writerFunc(func([]byte) { time.Sleep(2 * time.Second) })
		s.awaitWithCallbacks(func(ctx context.Context, s script) (any, error) {
			inTime := func(ctx context.Context) (any, error) { return nil, ctx.Err() }
			return work.Do(ctx, s.run, "quick", inTime, work.StepTimeout(time.Second), work.StepAttempts(1))
		}, slow, work.Hooks{})
	})
}
