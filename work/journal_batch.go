package work

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

// write is an entry to record, and the child to register with it, if any.
type write struct {
	entry *journal.Entry
	child *registry.ProcessRegistration
}

// maxBatchBytes leaves room in a request for one write of the maximum size.
const maxBatchBytes = registry.MaxRequestBytes / 4

// recordSome stores as many of the writes as fit into one atomic batch, and returns their number.
func (r *Run) recordSome(ctx context.Context, writes []write) (int, error) {
	batches, ok := r.registry.(registry.Batches)
	if !ok {
		return 0, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Batches")
	}
	var operations []registry.Operation
	// appends has the index of each write's first operation.
	var appends []int
	for bytes := 0; len(appends) < len(writes) && bytes < maxBatchBytes && len(operations)+2 <= registry.MaxBatchOperations; {
		next := writes[len(appends)]
		request, err := next.entry.Request()
		if err != nil {
			return 0, err
		}
		appends = append(appends, len(operations))
		operations = append(operations, operation.AppendEvent{ProcessID: r.process.ID, Request: request, Fence: r.granted.Fence()})
		if bytes += len(request.Payload) + len(request.Replay.Key); next.child != nil {
			operations = append(operations, operation.RegisterProcess{Registration: *next.child})
			bytes += rules.RegistrationBytes(next.child)
		}
	}

	j := &r.journal
	var answers []registry.OperationAnswer
	var err error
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
	if refused, ok := errors.AsType[*registry.Error](err); ok && refused.Code == registry.CodeBatchRefused {
		// The handler knows of no batch.
		_, reason, _ := strings.Cut(refused.Message, ": ")
		err = registry.Errorf(registry.CodeByName(refused.Fields.OperationCode), refused.Fields, "%s", cmp.Or(reason, refused.Message))
	}
	if err != nil {
		return 0, err
	}
	for i, at := range appends {
		event := &answers[at].Append.Event
		j.stored(writes[i].entry, event.Sequence, event.OccurredAtMs)
	}
	return len(appends), nil
}
