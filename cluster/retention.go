package cluster

import (
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	retentionInterval = time.Minute
	// retentionGrace is how many intervals a leader deletes nothing for. The cluster's
	// clock can only jump when leadership changes, and wrong clocks are often set right
	// within minutes. Whoever begins with an old backup has the time to remove the rules.
	retentionGrace = 10
	// retentionShare is how many times as long as a page took the pass pauses after it.
	retentionShare = 50
)

// keepRetention deletes, while this node leads, the ended processes that the rules of
// retention let go. It writes nothing as long as there is nothing to delete.
func (n *Node) keepRetention() {
	ctx, cancel := n.untilClosed()
	defer cancel()
	ticker := time.NewTicker(n.config.retention)
	defer ticker.Stop()
	var led *leadership
	ticks := 0
	for {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		if leadership := n.leadership.Load(); leadership != led {
			led, ticks = leadership, 0
		}
		if ticks++; led == nil || ticks <= retentionGrace || !n.hasRetention() {
			continue
		}
		nowMs, err := n.checkClock(ctx)
		if err != nil {
			continue // watchClocks raises the alarm
		}
		report, err := n.PruneOutlived(ctx, nowMs, func(held time.Duration) bool { return retry.Sleep(ctx, retentionShare*held) })
		if report.PrunedProcesses > 0 {
			n.logger.Info("deleted what has outlived its time", "processes", report.PrunedProcesses, "events", report.PrunedEvents)
		}
		if err != nil && n.leadership.Load() == led && ctx.Err() == nil {
			n.logger.Warn("what has outlived its time could not be deleted, and is tried again", "error", err)
		}
	}
}

func (n *Node) hasRetention() (has bool) {
	n.replica.machine.Read(func(v fsm.View) { has = len(v.Retention()) > 0 })
	return has
}
