package work

import (
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// recordSome stores as many of the writes as fit into one atomic batch, and returns their number.
func (r *Run) recordSome(ctx context.Context, writes []journal.Write) (written int, err error) {
	err = r.withTrace(ctx, writes[0].Entry, func() (err error) {
		written, err = r.appendSome(ctx, writes)
		return err
	})
	return written, err
}

func (r *Run) appendSome(ctx context.Context, writes []journal.Write) (int, error) {
	batches, ok := r.registry.(registry.Batches)
	if !ok {
		return 0, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Batches")
	}
	// A write with an upload goes alone, so that an expired receipt is known to be its own.
	writes = writes[:min(len(writes), registry.MaxBatchOperations)]
	if i := slices.IndexFunc(writes, needsUpload); i >= 0 {
		writes = writes[:max(i, 1)]
	}
	var appends []int
	var answers []registry.OperationAnswer
	err := r.storeWrite(ctx, writes[0], func() (err error) {
		var operations []registry.Operation
		if operations, appends, err = journal.Batch(r.process.ID, r.granted.Fence(), writes); err != nil {
			return err
		}
		r.flushText(0)
		ctx := r.whileLeased(ctx)
		return journal.Unbatched(r.store(ctx, func(ctx context.Context) (err error) {
			if err = r.lease.Err(); err == nil {
				answers, err = batches.Batch(ctx, operations)
			}
			return err
		}))
	})
	if rules.RejectedByProxy(err) && len(appends) > 1 {
		return r.appendSome(ctx, writes[:len(appends)/2])
	}
	if err != nil {
		return 0, err
	}
	for i, at := range appends {
		event := &answers[at].Append.Event
		r.journal.stored(writes[i].Entry, event.Sequence, event.OccurredAtMs)
	}
	return len(appends), nil
}
