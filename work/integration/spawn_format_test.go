package integration_test

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/work"
)

func TestCompensating_SpawnsACleanupChildInFormat3(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, func(c *node.Config) { c.HoldFormat = 3 }))
	startWorker(t, c, func(ctx context.Context, run *work.Run, input any) (any, error) {
		if input == "refund" {
			return run.ID(), nil
		}
		return work.Spawn[string](ctx, run, "refund", "email", "refund", work.Compensating()).Await(ctx)
	})
	job, err := work.Submit(t.Context(), c, "email", nil)
	check(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	id, err := work.Await[string](ctx, c, job.ID)
	check(t, err)
	child, err := c.GetProcess(t.Context(), id)
	check(t, err)
	if !child.Parent.Cleanup || child.Parent.Compensating {
		t.Errorf("the link is %+v", child.Parent)
	}
}
