package cluster

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// AcquireOutbox implements registry.Outboxes. It adds whether time is skipped, which the state does not know.
func (n *Node) AcquireOutbox(ctx context.Context, claim registry.OutboxClaim) (registry.OutboxLease, error) {
	lease, err := n.Registry.AcquireOutbox(ctx, claim)
	if err != nil {
		return lease, err
	}
	lease.TimeSkipping = n.config.TimeSkipping
	return lease, nil
}
