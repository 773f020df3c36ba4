package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
)

// checkTotalTimeout keeps a step from beginning after the job's timeout. It first waits for the steps
// that are running, because an error could make an errgroup cancel them.
func (c *call) checkTotalTimeout(ctx context.Context) error {
	r := c.run
	if !r.MayHaveTimedOut() {
		return nil
	}
	var status registry.FenceStatus
	var err error
	r.Journal.Unlocked(func() { status, _, err = r.CheckFence(r.WhileLeased(ctx)) })
	if err != nil {
		return c.workerError(err)
	}
	for status.TimedOut && c.stepMayFinish() && c.checkStart(ctx) == nil && r.abortReason() == nil {
		c.sleepUnlocked(r.WhileLeased(ctx), nil, c.nextChange(), recheckInterval)
	}
	if err := c.checkStart(ctx); err != nil || !status.TimedOut {
		return err
	}
	return c.end(errTimedOut)
}
