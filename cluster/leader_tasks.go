package cluster

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// whileLeading runs a background task repeatedly while this node is the leader, waiting as long as
// the task asks between runs. A task must not write when nothing is due. failure is the log message
// for a failed run.
func (n *Node) whileLeading(task func(context.Context) (time.Duration, error), failure string) {
	ctx, cancel := n.untilClosed()
	defer cancel()
	failures := 0
	for wait := time.Second; retry.Sleep(ctx, wait); {
		led := n.leadership.Load()
		if led == nil {
			wait, failures = time.Second, 0
			continue
		}
		next, err := task(ctx)
		wait = next
		if err == nil {
			failures = 0
			continue
		}
		failures++
		if n.leadership.Load() == led && ctx.Err() == nil {
			wait = max(time.Second, retry.Delay(registry.AsError(err), failures))
			n.logger.Warn(failure, "error", err)
		}
	}
}
