package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/probe"
)

// tell reports an event of the attempt to `holdfast break`, if that has started this program.
func (r *Run) tell(event probe.Event, step string, index int) {
	if r.kit != "" {
		probe.Send(r.kit, probe.Report{Event: event, Job: r.granted.ProcessID, FencingToken: r.granted.FencingToken, Name: step, Index: index})
	}
}

// tellOfHandler is the outermost middleware under `holdfast break`.
func tellOfHandler(ctx context.Context, run *Run, next func(context.Context) error) error {
	run.tell(probe.HandlerBegan, "", 0)
	defer run.tell(probe.HandlerReturned, "", 0)
	lease := run.lease.Context()
	defer context.AfterFunc(lease, func() {
		if errors.Is(context.Cause(lease), client.ErrLeaseLost) {
			run.tell(probe.LeaseLost, "", 0)
		}
	})()
	return next(ctx)
}

// runStep calls the function of a step. The log has only the steps that have finished, so the kit is
// told when one begins.
func runStep[T any](ctx context.Context, run *Run, name string, fn func(ctx context.Context) (T, error)) (T, error) {
	if run.kit != "" {
		run.journal.mu.Lock()
		index := run.journal.done[name]
		run.journal.mu.Unlock()
		run.tell(probe.StepBegan, name, index)
		defer run.tell(probe.StepReturned, name, index)
	}
	return fn(ctx)
}
