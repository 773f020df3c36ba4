package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// runPasses runs the handler until it needs no further pass. It does not return its results, because
// the handler may end the goroutine with runtime.Goexit.
func (w *Worker) runPasses(run *Run, output *registry.ProcessAwaitOutput, err *error) {
	if granted := run.slots.Enter(&run.slot); granted != nil {
		run.awaitSlot(granted)
	}
	// The wait for a slot, or for an earlier handler, may have outlasted the lease.
	if run.skipsHandler() {
		*err = errNotStarted
		return
	}
	if w.chaosURL != "" {
		defer run.reportHandlerToChaos()()
	}
	if run.process.Runs.Workflow != "" {
		*err = errGoexit // stays only if middleware does not return
		*output, *err = w.runWorkflow(run)
		return
	}
	for next := new(pass); next != nil; {
		func(p *pass) {
			ctx := p.begin(run)
			*err = errGoexit // stays only if the handler does not return
			defer func() {
				if panicked := recover(); panicked != nil {
					*err = panicError(panicked)
				}
				next, *err = p.finish(ctx, *err)
			}()
			markHandler(func() { *output, *err = w.callHandler(ctx, p) })
		}(next)
	}
}

// callHandler calls the handler through the middleware. It encodes the value too, since its
// MarshalJSON may panic.
func (w *Worker) callHandler(ctx context.Context, p *pass) (registry.ProcessAwaitOutput, error) {
	var value any
	call := func(ctx context.Context) (err error) {
		ctx = p.enterHandler(ctx)
		value, err = w.handlers[p.run.process.Identity.Kind](ctx, p.run)
		return err
	}
	if err := w.throughMiddleware(ctx, p.run, call); err != nil {
		probeError(err)
		return registry.ProcessAwaitOutput{}, err
	}
	return p.checkedSuccess(value)
}

// followSuspension is called when the attempt is over.
func (r *Run) followSuspension(ctx context.Context, outcome Outcome) {
	r.mu.Lock()
	suspension := r.provisional
	r.mu.Unlock()
	switch {
	case suspension == nil:
	case outcome == OutcomeWaiting:
		suspension.begin(ctx)
	default:
		suspension.end()
	}
}
