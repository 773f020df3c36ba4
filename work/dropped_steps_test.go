package work

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

func dropStep(ctx context.Context, run *Run) {
	_, _ = Do(ctx, run, "late", func(context.Context) (any, error) { return nil, nil })
}

func TestDroppedCalls_AfterTheirStepHasReturnedAreWarnings(t *testing.T) {
	for warning, call := range map[string]func(context.Context, *Run){
		"step 'order/late' did not start":  dropStep,
		"child 'order/late' did not start": func(ctx context.Context, run *Run) { Spawn[any](ctx, run, "late", "child", nil) },
	} {
		job := finishedJob(t, false, func(ctx context.Context, run *Run, _ any) (any, error) {
			var inner context.Context
			_, err := Do(ctx, run, "order", func(ctx context.Context) (any, error) {
				inner = ctx
				return nil, nil
			})
			call(inner, run)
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
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		dropStep(ctx, run)
		return nil, nil
	})
	if job.UpdatedAtMs-job.CreatedAtMs > 1000 {
		t.Errorf("the job took %d ms", job.UpdatedAtMs-job.CreatedAtMs)
	}
}
