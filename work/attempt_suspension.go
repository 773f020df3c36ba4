package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// parking is what a suspended job waits for. fallback is for a registry that does not accept the jobs of
// AwaitChild and AwaitChildren as children.
type parking struct{ preferred, fallback registry.Parking }

// write suspends the job, without what the cluster's storage format lacks.
func (p *parking) write(ctx context.Context, lease *client.Lease) error {
	park := func(parking registry.Parking) error {
		if err := lease.Park(ctx, parking); !errors.Is(err, registry.ErrUnsupported) {
			return err
		}
		parking.Provisional, parking.Signals, parking.Questions = false, nil, nil
		return lease.Park(ctx, parking)
	}
	err := park(p.preferred)
	if len(p.preferred.Children) > 0 && (errors.Is(err, registry.ErrUnsupported) || journal.NeverStored(err)) {
		return park(p.fallback)
	}
	return err
}
