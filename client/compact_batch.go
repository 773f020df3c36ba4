package client

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// batchRequest encodes a batch, with templates for similar registrations unless a node has recently
// rejected those. A user's interceptors expect whole registrations too.
func (c *Client) batchRequest(operations []registry.Operation) (*pb.BatchRequest, error) {
	if until := c.wholeBatchesUntil.Load(); !c.options.pipeline || until != nil && time.Now().Before(*until) {
		return wire.BatchRequest(operations)
	}
	return wire.CompactBatchRequest(operations)
}

// expandRejected writes out the similar registrations of a batch if an older node has rejected them, and
// reports whether it did. The request keeps its request ID, because an earlier attempt may have reached
// a newer node. Both forms have the same fingerprint.
func (c *Client) expandRejected(request proto.Message, err error) bool {
	batch, ok := request.(*pb.BatchRequest)
	if !ok || !wire.IsCompact(batch) {
		return false
	}
	failed, answered := wire.ErrorFromStatus(err)
	if !answered || failed.Code != registry.CodeUnsupported || failed.Fields.Field != "BatchOperation" {
		return false
	}
	c.wholeBatchesUntil.Store(new(time.Now().Add(retry.UpgradeInterval)))
	operations, err := wire.BatchArguments(batch)
	if err != nil {
		return false
	}
	whole, _ := wire.BatchRequest(operations) // they have been encoded before
	batch.Operations = whole.Operations
	return true
}
