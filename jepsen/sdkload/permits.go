package sdkload

import (
	"context"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// limitSteps sets the limit of the limited steps. Its unit rate is never reached.
func limitSteps(ctx context.Context, admin registry.Limits, key string) error {
	rate := registry.UnitRate{Unit: history.Unit, Amount: registry.MaxAmount, PerMs: 1000}
	limit := registry.Limit{Running: new(uint64(history.StepSlots)), UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{rate}}}
	return admin.SetLimit(ctx, registry.LimitTarget{Key: key}, limit)
}

// countPermits returns how many steps have a permit or wait for one.
func (l *Load) countPermits(ctx context.Context) (count uint64, _ error) {
	limits, err := registry.Collect(ctx, l.Admin.ListLimits)
	for _, limit := range limits {
		if limit.Steps != nil {
			count += limit.Steps.Running + limit.Steps.Waiting
		}
	}
	return count, err
}
