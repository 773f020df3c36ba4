package workflow_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// crashes takes the lease from an attempt at one of the points before and after a worker's writes.
type crashes struct {
	*memory.Registry
	// at counts from 1, and is 0 for no crash.
	at     int64
	points atomic.Int64
	// run is the latest attempt at the fixture's job.
	run atomic.Pointer[work.Run]
}

// crashStride spreads a limited number of crashes over a story. It is odd, so that they come both before
// and after writes.
func crashStride(points int64) int64 {
	limit := int64(3)
	if !testing.Short() {
		limit = slowtest.Choose(limit, 100)
	}
	return points/limit | 1
}

func (c *crashes) passPoint(ctx context.Context) {
	if run := c.run.Load(); run != nil && c.points.Add(1) == c.at {
		_ = run.Lease().Release(ctx) // the write may have ended the attempt
	}
}

func (c *crashes) AppendEvent(ctx context.Context, id string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	c.passPoint(ctx)
	defer c.passPoint(ctx)
	return c.Registry.AppendEvent(ctx, id, request, fence)
}

func (c *crashes) Batch(ctx context.Context, operations []registry.Operation) ([]registry.OperationAnswer, error) {
	c.passPoint(ctx)
	defer c.passPoint(ctx)
	return c.Registry.Batch(ctx, operations)
}
