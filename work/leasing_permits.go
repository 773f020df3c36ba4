package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// meter is the permit and the usage of one run of a step. Its Run is 0 if it has no permit.
type meter struct {
	registry.PermitRequest
	reported []registry.Amount
	settled  bool
	// after is the last failure before the request. The step is no reaction to one during its wait.
	after journal.Path
}

func (m *meter) settlement() journal.Settlement {
	return journal.Settlement{Run: m.Run, Usage: journal.UnitsOf(rules.Charge(m.Estimate, m.reported)), Once: m.Once}
}

// acquirePermits always waits for the response, since the permits may be granted whatever becomes of ctx.
func (r *leased) acquirePermits(ctx context.Context, requests []registry.PermitRequest) (statuses []registry.PermitStatus, err error) {
	permits, ok := r.shared.registry.(registry.Permits)
	if !ok {
		return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Permits")
	}
	r.reclaimSlot() // a rate counts the step from its grant
	err = r.store(r.whileLeased(ctx), func(ctx context.Context) (err error) {
		if err = r.lease.Err(); err == nil {
			statuses, err = permits.AcquirePermits(ctx, r.process.ID, *r.granted.Fence(), requests)
		}
		if err == nil && len(statuses) != len(requests) {
			err = errors.New("the registry's response has no status for the permit")
		}
		return err
	})
	return statuses, err
}

// release ignores errors, because the end of the lease settles the permit at its estimate.
func (r *leased) release(ctx context.Context, m *meter, settlement journal.Settlement) {
	m.settled = true
	if settlement.Run == 0 {
		settlement.Run = r.nextPermitRun()
	}
	_ = r.append(ctx, journal.Release(journal.Path(m.Path), r.granted.FencingToken, settlement))
}

// nextPermitRun numbers a request or a release.
func (r *leased) nextPermitRun() uint64 {
	r.lastPermitRun++
	return r.lastPermitRun
}
