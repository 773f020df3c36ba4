package work_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// awaitWithCallbacks runs a job until it completes. It uses the real clock, which a deadlock does not stop.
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
				return nil, errors.Join(work.Snooze(time.Millisecond), errors.New("ignored"))
			}
			if s.note("flaky") == 1 {
				return nil, errors.New("503")
			}
			return nil, nil
		}, work.StepBackoff(time.Millisecond, time.Millisecond))
		work.IdempotencyKey(first)
		return nil, err
	}, log, work.Hooks{})
	for _, line := range []string{"declares no version", "ignoring an error", "step failed; will retry", "stale_key"} {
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
		if err := s.do(ctx, "new", nil); err != nil {
			return nil, err
		}
		return work.Step(ctx, s.run, "old", s.effect("old", nil))
	}, s, hooks)
	for _, line := range []string{"spawning", "spawned", "began new", "ended new", "began old", "ended old"} {
		s.logs(line, 1)
	}
}

func TestHooks_CallIsDroppedIfTheHandlerReturnsMeanwhile(t *testing.T) {
	for name, call := range map[string]func(context.Context, script){
		"step":  func(ctx context.Context, s script) { _ = s.do(ctx, "late", nil) },
		"spawn": func(ctx context.Context, s script) { work.Spawn[any](ctx, s.run, "late", "child", nil) },
	} {
		t.Run(name, func(t *testing.T) {
			s := &scenario{T: t}
			entered, finished, dropped := make(chan struct{}), make(chan struct{}), make(chan struct{})
			stall := func() {
				close(entered)
				<-finished
			}
			hooks := work.Hooks{
				Submit: func(ctx context.Context, _ string, _ map[string]string) (context.Context, func(work.Job, error)) {
					stall()
					return ctx, func(_ work.Job, err error) { s.noteFailure(err) }
				},
				Step: func(ctx context.Context, _ *work.Run, _ string) (context.Context, func(work.Outcome, string, error)) {
					stall()
					return ctx, func(_ work.Outcome, _ string, err error) { s.noteFailure(err) }
				},
			}
			s.awaitWithCallbacks(func(ctx context.Context, s script) (any, error) {
				go func() {
					defer close(dropped)
					call(ctx, s)
				}()
				<-entered
				return nil, nil
			}, s, hooks)
			close(finished)
			<-dropped
			s.did("failed")
			s.logs("call was dropped", 1)
		})
	}
}

func (s *scenario) noteFailure(err error) {
	if err != nil {
		s.note("failed")
	}
}
