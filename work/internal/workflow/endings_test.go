package workflow_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/work"
)

func TestEnding_LosesNothing(t *testing.T) {
	inBubble(t, "the signal of a group whose branch fails", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			signal := work.OnSignal[string](work.Scope(ctx, "group"), f.run, "go")
			_, err := work.All(ctx, signal, f.branch(ctx, step("a", down)))
			f.note(err != nil)
			return receive("go")(ctx, f)
		})
		x.signal("go", "now")
		x.completes("true now")
	})
	inBubble(t, "the error of an item that cancels the others", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			failFast := func(ctx context.Context, f *flow) error {
				defer cancel()
				return f.step(ctx, "b", down)
			}
			return mapOver(2, step("a", stalls), failFast)(ctx, f)
		})
		x.fails("the service is down")
	})
	inBubble(t, "a step whose resource a deferred function closes", func(x *fixture) {
		usesResource := func(ctx context.Context, f *flow) error {
			closed := make(chan struct{})
			defer synctest.Wait() // lets the step notice
			defer close(closed)
			return f.step(ctx, "a", func(context.Context, *flow) error {
				<-closed
				return work.Fail("closed", nil)
			})
		}
		x.start(sequence(background(usesResource), step("b", works), bug(errors.New("a bug"))))
		time.Sleep(100 * time.Millisecond)
		x.failsAttempt(work.FailureHandler)
		x.equal("the failures", len(x.entries(journal.KindFailure)), "0")
	})
}

func TestDeferredCalls(t *testing.T) {
	panics := func(_ context.Context, f *flow) error {
		if !f.repaired.Load() {
			panic("a bug")
		}
		return nil
	}
	guarded := finally(sequence(step("a", works), panics, step("b", works)), step("release", works))
	inBubble(t, "a panic leaves them to the corrected code", func(x *fixture) {
		x.start(guarded)
		x.contains(x.failsAttempt(work.FailurePanic), "a bug")
		x.hasRun("a")
		x.repaired.Store(true)
		x.completes("")
		x.hasRun("b release")
	})
	for name, next := range map[string]program{"return": sequence(), "proceed": step("c", works)} {
		inBubble(t, "a branch that recovers does not "+name+" without them", func(x *fixture) {
			x.start(sequence(func(ctx context.Context, f *flow) error {
				defer func() { _ = recover() }()
				return guarded(ctx, f)
			}, next))
			x.contains(x.failsAttempt(work.FailureNotDeterministic), "during the panic at", "endings_test.go")
			x.hasRun("a")
		})
	}
	inBubble(t, "they are made once the panic has been recovered", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			defer func() { _ = f.step(ctx, "undo", works) }()
			defer func() { _ = recover() }()
			return panics(ctx, f)
		})
		x.completes("")
		x.hasRun("undo")
	})
	inBubble(t, "a panic ends a loop that retries them", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			defer func() {
				for f.step(ctx, "undo", works) != nil {
					continue
				}
			}()
			return panics(ctx, f)
		})
		x.contains(x.failsAttempt(work.FailureNotDeterministic), "during the panic")
	})
	inBubble(t, "continue-as-new does not skip them", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			if f.input == "next" {
				return nil
			}
			defer func() { _ = f.step(ctx, "release", works) }()
			return work.ContinueAsNew(ctx, f.run, "next")
		})
		x.fails(work.FailureInvalidStep, "would skip the deferred call")
	})
}

func TestStep_ContextEndsWithItsFunction(t *testing.T) {
	inBubble(t, "its error is still its failure", func(x *fixture) {
		ended := make(chan struct{})
		leavesGoroutine := func(ctx context.Context, f *flow) error {
			context.AfterFunc(ctx, func() { close(ended) })
			return down(ctx, f)
		}
		awaitsGoroutine := func(context.Context, *flow) error {
			<-ended
			return nil
		}
		x.start(orElse(step("a", leavesGoroutine), step("b", awaitsGoroutine)))
		x.completes("")
		x.hasRun("a b")
	})
	inBubble(t, "that of its hook ends after the hook", func(x *fixture) {
		errs := make(chan error, 2)
		x.hooks = &work.Hooks{Step: func(ctx context.Context, _ *work.Run, _ string) (context.Context, func(work.Outcome, string, error)) {
			context.AfterFunc(ctx, func() { errs <- ctx.Err() })
			return ctx, func(work.Outcome, string, error) { errs <- ctx.Err() }
		}}
		x.start(step("a", works))
		x.completes("")
		x.must(<-errs)
		x.equal("the cancellations", len(errs), "1")
	})
}
