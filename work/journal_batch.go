package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// recordSome stores as many of the writes as fit into one atomic batch, and returns their number.
func (r *Run) recordSome(ctx context.Context, writes []journal.Write) (int, error) {
	batches, ok := r.registry.(registry.Batches)
	if !ok {
		return 0, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Batches")
	}
	operations, appends, err := journal.Batch(r.process.ID, r.granted.Fence(), writes)
	if err != nil {
		return 0, err
	}
	j := &r.journal
	var answers []registry.OperationAnswer
	j.writes++
	j.unlocked(func() {
		ctx, cancel := r.whileLeased(ctx)
		defer cancel()
		err = r.store(ctx, func(ctx context.Context) (err error) {
			if err = r.lease.Err(); err == nil {
				answers, err = batches.Batch(ctx, operations)
			}
			return err
		})
	})
	j.writes--
	if err != nil {
		return 0, journal.Unbatched(err)
	}
	for i, at := range appends {
		event := &answers[at].Append.Event
		j.stored(writes[i].Entry, event.Sequence, event.OccurredAtMs)
	}
	return len(appends), nil
}
