package cluster

import (
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	retentionInterval = time.Minute
	// retentionGrace is the number of intervals for which a new leader deletes nothing by age. The
	// cluster's clock can jump only on a leader change, and wrong clocks are often corrected within
	// minutes. It also gives an operator who restores an old backup time to remove the rules.
	retentionGrace = 10
	// retentionShare throttles cleanup: after each page it pauses this many times as long as the
	// page took.
	retentionShare = 50
)

// keepRetention runs on the leader and deletes the finished processes whose retention period has
// expired. It writes nothing while there is nothing to delete.
func (n *Node) keepRetention() {
	var announced *leadership
	for range ticks(n.living, n.config.retention) {
		led := n.leader.leadership.Load()
		var hasRules bool
		n.replica.machine.Read(func(v fsm.View) { hasRules = len(v.Retention()) > 0 })
		// After a skip, it would depend on real time whether a test still finds its jobs.
		if led == nil || !hasRules || n.config.TimeSkipping {
			continue
		}
		// While the clock cannot be trusted, the pass deletes only archived processes.
		nowMs := n.retentionNowMs()
		if wait := n.retentionWait(); wait > 0 && announced != led {
			announced = led
			n.logger.Info("retention cleanup is delayed after a leader change", "begins_in", wait.Round(time.Second))
		}
		report, err := n.PruneOutlived(n.living, nowMs, func(held time.Duration) bool { return retry.Sleep(n.living, retentionShare*held) })
		if report.PrunedProcesses > 0 {
			n.logger.Info("retention cleanup deleted expired processes", "processes", report.PrunedProcesses, "events", report.PrunedEvents)
		}
		if err != nil && n.leader.leadership.Load() == led && n.living.Err() == nil {
			n.logger.Warn("retention cleanup failed; will retry", "error", err)
		}
	}
}

// retentionNowMs returns the time by which the leader measures ages, or 0 while the clock cannot be
// trusted.
func (n *Node) retentionNowMs() uint64 {
	if n.retentionWait() > 0 {
		return 0
	}
	majority, err := n.checkClock(n.living)
	if err != nil {
		return 0 // watchClocks raises the alarm
	}
	// The state machine goes by the entry's timestamp, and would skip what is younger.
	return min(majority, n.NowMs())
}

// retentionWait returns how much of the grace period is left. It is 0 on a follower.
func (n *Node) retentionWait() time.Duration {
	led := n.leader.leadership.Load()
	if led == nil {
		return 0
	}
	return max(0, retentionGrace*n.config.retention-time.Since(led.began))
}

// archive returns the archive in this node's state. The state's own clock does not advance without
// writes, which is when the lag of a stopped archiver has to keep growing.
func (r *replica) archive() (archive registry.Archive) {
	r.machine.Read(func(v fsm.View) { archive = v.Archive(r.config.Clock.WallMs()) })
	return archive
}
