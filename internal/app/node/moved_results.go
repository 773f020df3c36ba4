package node

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file routes the calls that carry step results through package values, which moves results to the
// value store and restores them. See spec 11.4.

// AppendEvent implements [registry.Events].
func (n *Node) AppendEvent(ctx context.Context, processID string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	return n.values.AppendEvent(ctx, processID, request, fence)
}

// AppendEvents implements [registry.Appender].
func (n *Node) AppendEvents(ctx context.Context, appends []registry.EventAppend) ([]registry.AppendedEvent, error) {
	return n.values.AppendEvents(ctx, appends)
}

// Batch implements [registry.Batches].
func (n *Node) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	return n.values.Batch(ctx, operations)
}

// EventsAfter implements [registry.Events].
func (n *Node) EventsAfter(ctx context.Context, processID string, afterSequence uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return n.values.EventsAfter(ctx, processID, afterSequence, page)
}

// RecentEvents implements [registry.Events].
func (n *Node) RecentEvents(ctx context.Context, processID string, limit uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return n.values.RecentEvents(ctx, processID, limit, page)
}

// ReadBacklog implements [registry.Archiving].
func (n *Node) ReadBacklog(ctx context.Context, after registry.ArchiveCursor, afterEvent uint64) (registry.BacklogPage, error) {
	return n.values.ReadBacklog(ctx, after, afterEvent)
}
