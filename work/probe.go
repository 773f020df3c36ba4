package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

// tell reports an event of the attempt to `holdfast break`, if that has started this program.
func (r *Run) tell(event probe.Event, step string, index int) {
	if kit := r.worker.kit; kit != "" {
		probe.Send(kit, probe.Report{Event: event, Job: r.granted.ProcessID, FencingToken: r.granted.FencingToken, Name: step, Index: index})
	}
}

// tellOfHandler reports that the handler starts. The function that it returns reports its end.
func (r *Run) tellOfHandler() (returned func()) {
	r.tell(probe.HandlerBegan, "", 0)
	lease := r.lease.Context()
	stop := context.AfterFunc(lease, func() {
		if errors.Is(context.Cause(lease), client.ErrLeaseLost) {
			r.tell(probe.LeaseLost, "", 0)
		}
	})
	return func() {
		stop()
		r.tell(probe.HandlerReturned, "", 0)
	}
}
