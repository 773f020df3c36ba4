package rules

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// Work is the CPU budget of one call for compiling schemas, validating payloads and evaluating
// selectors. It is measured in steps of about 10 ns, which are charged in advance, up to
// [registry.MaxSteps] or until the context is canceled. A nil Work is unlimited.
type Work struct {
	ctx  context.Context
	done int
	// lookAt is the step count at which the context is checked next.
	lookAt int
	err    error
}

// stepsBetweenLooks is the number of steps between context checks.
const stepsBetweenLooks = 100_000

// NewWork returns a fresh budget for a call with this context.
func NewWork(ctx context.Context) *Work { return &Work{ctx: ctx} }

// Spend charges steps to the budget. If it returns false, the caller must stop; [Work.Err] says
// why.
func (w *Work) Spend(steps int) bool {
	if w == nil {
		return true
	}
	w.done += steps
	switch {
	case w.err != nil:
	case w.done > registry.MaxSteps:
		limit, value := uint64(registry.MaxSteps), uint64(w.done)
		w.err = registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "steps", Limit: &limit, Value: &value},
			"this call takes more than the limit of %d steps for schemas and selectors: send smaller payloads, or declare simpler schemas and fewer selectors", limit)
	case w.done >= w.lookAt:
		w.lookAt = w.done + stepsBetweenLooks
		if w.ctx.Err() != nil {
			w.err = registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the call was canceled while its schemas and selectors were being evaluated: nothing was applied")
		}
	}
	return w.err == nil
}

// Err returns TooLarge or Overloaded if [Work.Spend] has returned false, and nil otherwise.
func (w *Work) Err() error {
	if w == nil {
		return nil
	}
	return w.err
}
