package client

import (
	"context"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// During a rolling upgrade, the retry of a batch with a template may reach an older node.
func TestBatch_RetryReachesAnOlderNode(t *testing.T) {
	var mu sync.Mutex
	var requests []*pb.BatchRequest
	n := newLeaseNode(t)
	n.on(&pb.BatchRequest{}, func(_ context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		mu.Lock()
		defer mu.Unlock()
		batch := request.(*pb.BatchRequest)
		requests = append(requests, batch)
		switch {
		case len(requests) == 1:
			return nil, registry.AnswerInfo{}, failure(registry.CodeOutcomeUnknown)
		case wire.IsCompact(batch):
			return nil, registry.AnswerInfo{}, registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "BatchOperation"}, "unknown field")
		}
		return new(pb.BatchResponse), registry.AnswerInfo{}, nil
	})
	c := mustDialSessions(t, []string{n.addr})
	operations := []registry.Operation{
		operation.RegisterProcess{Registration: journal.NewJob("a", "job", nil)},
		operation.RegisterProcess{Registration: journal.NewJob("b", "job", registry.JSON("1"))},
	}
	if _, err := c.Batch(t.Context(), operations); err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	want, _ := wire.BatchRequest(operations)
	want.Session = requests[0].Session
	if len(requests) != 3 || want.Session == nil || !wire.IsCompact(requests[0]) || !proto.Equal(requests[2], want) {
		t.Errorf("the node got %v, want the last to be %v", requests, want)
	}
	if c.wholeBatchesUntil.Load() == nil {
		t.Error("the client does not remember the older node")
	}
}
