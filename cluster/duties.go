package cluster

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// whileLeading does a duty of the leader again and again, each time after the wait that it returns.
// A duty writes nothing as long as nothing is due. failure is the line for the log.
func (n *Node) whileLeading(duty func(context.Context) (time.Duration, error), failure string) {
	ctx, cancel := n.untilClosed()
	defer cancel()
	failures := 0
	for wait := time.Second; retry.Sleep(ctx, wait); {
		led := n.leadership.Load()
		if led == nil {
			wait, failures = time.Second, 0
			continue
		}
		next, err := duty(ctx)
		if wait = next; err == nil {
			failures = 0
			continue
		}
		if failures++; n.leadership.Load() == led && ctx.Err() == nil {
			wait = max(time.Second, retry.Delay(registry.AsError(err), failures))
			n.logger.Warn(failure, "error", err)
		}
	}
}

// NowMs implements decide.Log.
func (n *Node) NowMs() uint64 {
	if led := n.leadership.Load(); led != nil {
		return led.clock.stampMs()
	}
	return n.replica.position().ClockMs
}
