package work_test

import (
	"cmp"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// Covers G21.
func TestStepOnce_AnyErrorIsFinalUntilIncludeOnce(t *testing.T) {
	for code, fn := range map[string]func(context.Context) error{
		work.FailureHandler:            func(context.Context) error { return work.Snooze(time.Second) },
		registry.FailureOutcomeUnknown: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		play(t, func(ctx context.Context, s script) (any, error) {
			return work.Do(ctx, s.run, "pay", func(ctx context.Context) (string, error) {
				if s.note("pay") == 1 {
					return "", fn(ctx)
				}
				return "paid", nil
			}, work.StepOnce(), work.StepTimeout(time.Second))
		}, func(s *scenario) {
			s.fails(code, "pay")
			for _, how := range []registry.Continuation{{}, {Restart: true}, {From: "pay"}} {
				if err := s.resume(how); err == nil || !strings.Contains(err.Error(), "--include-once") {
					t.Errorf("%+v: %v", how, err)
				}
			}
			check(t, s.resume(registry.Continuation{IncludeOnce: true}))
			s.completes("paid")
			s.did("pay pay")
		})
	}
}

// Covers G21.
func TestStepOnce_AnInterruptedRunIsNotRepeated(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		ctx, cancel := work.WithTimeout(ctx, s.run, "limit", time.Second)
		defer cancel()
		return work.Do(ctx, s.run, "pay", s.slow("pay", time.Minute), work.StepOnce())
	}, func(s *scenario) {
		s.fails(work.FailureWorkflowTimeout, "pay")
		if err := s.resume(registry.Continuation{}); err == nil || !strings.Contains(err.Error(), "--include-once") {
			t.Errorf("the continue returned %v", err)
		}
		s.did("pay")
	})
}

func TestStepOnce_ARestartDoesNotRepeatItInAChild(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return nil, s.do(ctx, "pay", nil, work.StepOnce())
		}
		_, err := work.Spawn[any](ctx, s.run, "child", "job", nil).Await(ctx)
		return nil, cmp.Or(err, s.down())
	}, func(s *scenario) {
		s.fails("down", "503")
		if err := s.resume(registry.Continuation{Restart: true}); err == nil || !strings.Contains(err.Error(), `"child"`) {
			t.Errorf("the restart returned %v", err)
		}
		check(t, s.resume(registry.Continuation{}))
		s.completes("<nil>")
		s.did("pay")
	})
}

func TestStepOnce_ARestartDoesNotRepeatItInADeletedChild(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		if s.run.ID() != "job" {
			return nil, s.do(ctx, "pay", nil, work.StepOnce())
		}
		_, err := work.Spawn[any](ctx, s.run, "child", "job", nil, work.Detached()).Await(ctx)
		time.Sleep(time.Minute)
		return nil, cmp.Or(err, s.down())
	}, func(s *scenario) {
		s.fails("down", "503")
		pruneEvenIfNeeded(t, s.r.(*memory.Registry), registry.ProcessListFilter{CausedBy: "job"})
		if children, err := s.r.ListProcesses(s.Context(), registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: "job"}, registry.PageRequest{}); err != nil || len(children.Items) > 0 {
			t.Fatalf("the prune has left %+v, %v", children.Items, err)
		}
		if err := s.resume(registry.Continuation{Restart: true}); err == nil || !strings.Contains(err.Error(), "--include-once") {
			t.Errorf("the restart returned %v", err)
		}
	})
}

func TestStepOnce_ARestartIsRejectedIfItHasNoOutcome(t *testing.T) {
	runFleet(t, func(ctx context.Context, run *work.Run, f *fleet, _ int) error {
		return f.call(ctx, run, "pay", time.Minute, work.StepOnce())
	}, func(f *fleet) {
		f.submit(1, 1, work.Timeout(time.Second))
		time.Sleep(2 * time.Minute)
		_, err := f.r.(registry.Lives).ContinueProcess(f.Context(), "1", registry.Continuation{Restart: true})
		if err == nil || !strings.Contains(err.Error(), `"pay"`) {
			t.Errorf("the restart returned %v", err)
		}
	})
}
