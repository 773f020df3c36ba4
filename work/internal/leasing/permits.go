package leasing

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Meter is the permit and the usage of one run of a step. Its Run is 0 if it has no permit.
type Meter struct {
	registry.PermitRequest
	Reported []registry.Amount
	Settled  bool
}

// Settlement returns what the run is charged.
func (m *Meter) Settlement() journal.Settlement {
	return journal.Settlement{Run: m.Run, Usage: journal.UnitsOf(rules.Charge(m.Estimate, m.Reported)), Once: m.Once}
}

// AcquirePermits always waits for the response, since the permits may be granted whatever becomes of ctx.
func (a *Attempt) AcquirePermits(ctx context.Context, requests []registry.PermitRequest) (statuses []registry.PermitStatus, err error) {
	permits, ok := a.Shared.Registry.(registry.Permits)
	if !ok {
		return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Permits")
	}
	a.ReclaimSlot() // a rate counts the step from its grant
	err = a.Store(a.WhileLeased(ctx), func(ctx context.Context) (err error) {
		if err = a.Lease.Err(); err == nil {
			statuses, err = permits.AcquirePermits(ctx, a.Process.ID, *a.Granted.Fence(), requests)
		}
		if err == nil && len(statuses) != len(requests) {
			err = errors.New("the registry's response has no status for the permit")
		}
		return err
	})
	return statuses, err
}
