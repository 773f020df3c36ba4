package work

import (
	"context"
	"errors"
	"os"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

// logEnvironment warns about the variables that `holdfast break` sets. In production they are a
// mistake that nothing else would reveal.
func (o *workerOptions) logEnvironment() {
	if o.chaosURL != "" {
		o.logger.Warn("HOLDFAST_BREAK is set: every handler and step waits for a report to `holdfast break`; unset it outside chaos tests", "worker", o.id, "url", o.chaosURL)
	}
	if machine := os.Getenv("HOLDFAST_MACHINE"); machine != "" {
		o.logger.Warn("HOLDFAST_MACHINE is set: only workers with the same value can detect that this one has died; unset it outside chaos tests", "worker", o.id, "machine", machine)
	}
}

// reportToChaos reports an event of the attempt to `holdfast break`, if that started this worker.
func (a *attempt) reportToChaos(event probe.Event, step string) {
	if chaosURL := a.worker.chaosURL; chaosURL != "" {
		probe.Send(chaosURL, probe.Report{Event: event, Job: a.Granted.ProcessID, FencingToken: a.Granted.FencingToken, Name: step})
	}
}

// reportHandlerToChaos reports the start of the handler, and returns a function that reports its return.
func (a *attempt) reportHandlerToChaos() (returned func()) {
	a.reportToChaos(probe.HandlerBegan, "")
	lease := a.Lease.Context()
	stop := context.AfterFunc(lease, func() {
		if errors.Is(context.Cause(lease), client.ErrLeaseLost) {
			a.reportToChaos(probe.LeaseLost, "")
		}
	})
	return func() {
		stop()
		a.reportToChaos(probe.HandlerReturned, "")
	}
}
