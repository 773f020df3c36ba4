package work

import (
	"cmp"
	"context"
)

// mayProceedIn is mayProceed for the scope of ctx. Skipping a scope skips its calls, so it too must wake a
// suspended job, and keep the steps around it from being recorded.
func (r *Run) mayProceedIn(ctx context.Context) error {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	s := scopeOf(ctx)
	step := cmp.Or(s.step, &r.journal.pass.root)
	c := &call{pass: step.pass, step: step}
	return c.mayProceed(string(s.path))
}
