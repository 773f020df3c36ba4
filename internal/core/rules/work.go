package rules

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// Work counts the steps that one call takes for schemas and selectors: to compile
// schemas, to check payloads, and to evaluate selectors. A step takes about 10 ns. Steps
// are counted before they are done, up to MaxSteps and as long as the
// context lasts. Nil counts nothing.
type Work struct {
	ctx  context.Context
	done int
	// lookAt is when to look at the context again.
	lookAt int
	err    error
}

// stepsBetweenLooks is how often the context is looked at.
const stepsBetweenLooks = 100_000

// NewWork returns the work of a call that has this context.
func NewWork(ctx context.Context) *Work { return &Work{ctx: ctx} }

// Spend returns false if these steps must not be done any more. Err tells why.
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
			w.err = registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the call ended while its schemas and selectors were evaluated: nothing was done")
		}
	}
	return w.err == nil
}

// Err returns TooLarge or Overloaded if Spend has returned false, and otherwise
// nil.
func (w *Work) Err() error {
	if w == nil {
		return nil
	}
	return w.err
}
