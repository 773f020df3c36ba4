package work

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// leaveStep returns while a step is running.
func leaveStep(ctx context.Context, run *Run) {
	began := make(chan struct{})
	go func() {
		_, _ = Do(ctx, run, "ship", func(ctx context.Context) (any, error) {
			close(began)
			<-ctx.Done()
			return nil, ctx.Err()
		})
	}()
	<-began
}

func TestDroppedStep_OfAHandlerIsAWarning(t *testing.T) {
	job := finishedJob(t, true, func(ctx context.Context, run *Run, _ any) (any, error) {
		leaveStep(ctx, run)
		return nil, nil
	})
	wantOutcome(t, job, "", `["ship"]`)
}

func TestDroppedStep_OfAStepIsAWarning(t *testing.T) {
	job := finishedJob(t, false, func(ctx context.Context, run *Run, _ any) (any, error) {
		return Do(ctx, run, "order", func(ctx context.Context) (any, error) {
			leaveStep(ctx, run)
			return nil, nil
		})
	})
	wantOutcome(t, job, "", `["order/ship"]`)
}

func TestDroppedStep_ThatTheHandlerCanceledIsNoWarning(t *testing.T) {
	job := finishedJob(t, true, func(ctx context.Context, run *Run, _ any) (any, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		leaveStep(ctx, run)
		return nil, nil
	})
	wantOutcome(t, job, "", "")
}

func TestDroppedCalls_AfterTheirStepHasReturnedAreWarnings(t *testing.T) {
	for name, warning := range map[string]string{"step": `["order/late"]`, "spawn": `["order/late"]`, "canceled": ""} {
		job := finishedJob(t, false, func(ctx context.Context, run *Run, _ any) (any, error) {
			var inner context.Context
			_, err := Do(ctx, run, "order", func(ctx context.Context) (any, error) {
				inner = ctx
				if name == "canceled" {
					canceled, cancel := context.WithCancel(ctx)
					defer cancel()
					inner = canceled
				}
				return nil, nil
			})
			if name == "spawn" {
				Spawn[any](inner, run, "late", "child", nil)
			} else {
				_, _ = Do(inner, run, "late", func(context.Context) (any, error) { return nil, nil })
			}
			return nil, err
		})
		wantOutcome(t, job, "", warning)
	}
}

// fullRegistry has no room for events.
type fullRegistry struct{ *memory.Registry }

func (fullRegistry) AppendEvent(context.Context, string, registry.ProcessEventAppendRequest, *registry.Fence) (none registry.ProcessEventAppendResult, err error) {
	return none, registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "state", Limit: new(uint64(1))}, "the state is full")
}

func TestDroppedStep_WarningDoesNotWaitForQuota(t *testing.T) {
	full := func() Registry { return fullRegistry{memory.New()} }
	job := finishedJobIn(t, full, false, func(ctx context.Context, run *Run, _ any) (any, error) {
		leaveStep(ctx, run)
		return nil, nil
	})
	if job.UpdatedAtMs-job.CreatedAtMs > 1000 {
		t.Errorf("the job took %d ms", job.UpdatedAtMs-job.CreatedAtMs)
	}
}
