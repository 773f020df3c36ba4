package sdkload

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// limitSteps sets the limit of the limited steps. A new cluster rejects its unit rate, which is never
// reached, until it has the storage format for permits.
func limitSteps(ctx context.Context, admin registry.Limits, key string) error {
	rate := registry.UnitRate{Unit: history.Unit, Amount: registry.MaxAmount, PerMs: 1000}
	limit := registry.Limit{Running: new(uint64(history.StepSlots)), UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{rate}}}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := admin.SetLimit(ctx, registry.LimitTarget{Key: key}, limit)
		if err == nil || !retry.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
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
