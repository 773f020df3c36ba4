package locks

import (
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Hold is a lease under which the caller runs, and which is not released while the caller waits.
type Hold struct {
	// Name and Slots are those of the call that has acquired the lease.
	Name  string `json:"name"`
	Slots uint32 `json:"slots,omitzero"`
	// The other fields identify the lease, also among those of other clusters.
	ProcessID     string `json:"process_id"`
	IncarnationID string `json:"incarnation_id"`
	FencingToken  uint64 `json:"fencing_token"`
}

// NewHold describes the lease that a call with this name and number of slots has acquired.
func NewHold(name string, slots uint32, lease registry.ProcessLease) Hold {
	return Hold{name, slots, processID(name, slots, &lease), lease.Owner.IncarnationID, lease.FencingToken}
}

// rejectReentry returns an error if the caller's own leases leave no room for the request. It asks the
// registry which of them are live there, because a caller can reach one cluster through many clients.
func (w *Waiter) rejectReentry(ctx context.Context) error {
	request := &w.Request
	// With a view, the leader does not take these reads for those of a client that polls.
	ctx = registry.WithView(retry.Promptly(ctx))
	held, bound := uint32(0), max(1, request.Slots)
	for _, hold := range w.Holds {
		if hold.Name != request.Name {
			continue
		}
		live, err := LiveLease(ctx, w.Registry, hold.ProcessID)
		switch {
		case err != nil:
			return err
		case live == nil || NewHold(hold.Name, hold.Slots, *live) != hold:
			continue
		case live.Owner.SameIncarnation(request.Owner) && slices.Contains(rules.LockIDs(request.Name, request.Slots), hold.ProcessID):
			return nil // the request gets this lease back
		}
		held++
		bound = min(bound, max(1, hold.Slots))
	}
	if held < bound {
		return nil
	}
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: request.Name, Field: "name"},
		"lock `%s` is already held by this caller, which would wait for itself forever: a lock is not reentrant, so pass the held lease down, or limit the wait with %s",
		request.Name, w.LimitOption)
}
