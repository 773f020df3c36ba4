package cluster

import (
	"fmt"
	"time"
)

// The names of the watchdogs, as they appear in the alarm metric.
const (
	// watchdogAppend fires when a write to the log or the stable store stalls or fails. Raft's
	// heartbeats do not touch the disk, so this node would remain the leader or be reelected.
	// Fatal.
	watchdogAppend = "log_append"
	// watchdogTakeover fires when a new leader's takeover entry is not applied. Fatal.
	watchdogTakeover = "takeover"
	// watchdogTransfer fires when Raft rejects writes because of a leadership transfer that has
	// finished (hashicorp/raft issue 696). Fatal.
	watchdogTransfer = "leadership_transfer"
	// watchdogInstall fires when snapshots are sent to one peer repeatedly.
	watchdogInstall = "snapshot_install"
	// watchdogLag fires when a peer falls behind although it receives heartbeats (hashicorp/raft
	// issue 612).
	watchdogLag = "follower_lag"
	// watchdogSnapshot fires when a local snapshot is unreadable.
	watchdogSnapshot = "snapshot_corrupt"
	// watchdogWrite fires when a snapshot cannot be written.
	watchdogWrite = "snapshot_write"
	// watchdogClock fires when a member's clock or the cluster's clock is skewed.
	watchdogClock = "clock"
	// watchdogQuota fires when the state is close to its quota.
	watchdogQuota = "state_quota"
	// watchdogHistory fires when the cluster has lost entries that this node had applied.
	watchdogHistory = "lost_entries"
	// watchdogMissing fires when a client has seen writes that the cluster has lost.
	watchdogMissing = "missing_writes"
	// watchdogCertificate fires when changed certificate files cannot be reloaded.
	watchdogCertificate = "certificate"
)

var watchdogNames = []string{watchdogAppend, watchdogTakeover, watchdogTransfer, watchdogInstall, watchdogLag, watchdogSnapshot, watchdogWrite, watchdogClock, watchdogQuota, watchdogHistory, watchdogMissing, watchdogCertificate}

// Limits holds the thresholds of the watchdogs, of log compaction and of the state quota. Zero
// values select the defaults.
type Limits struct {
	// Append is the maximum duration of one write to the log or the stable store.
	Append time.Duration
	// LagInterval is how often the leader polls its followers' progress. It raises an alarm when
	// the lag has grown LagGrowths times in a row and exceeds LagEntries.
	LagInterval time.Duration
	LagGrowths  int
	LagEntries  uint64
	// Installs is the number of snapshots that may be sent to one peer within InstallWindow.
	Installs      int
	InstallWindow time.Duration
	// LogBytes is the amount of log growth that triggers a snapshot. The default grows with the size
	// of the last snapshot, if the disk has room for that.
	LogBytes uint64
	// TrailingBytes limits the size of the log retained after a snapshot, in addition to
	// [Config.TrailingLogs].
	TrailingBytes uint64
	// StateBytes is the state quota: the approximate memory that the state may use before new
	// processes are rejected. Started ones may use half as much again: see spec A16.
	StateBytes uint64
	// LogMaxAge is how long data that has left the state, or was rejected, may stay in the log and in
	// snapshots. It should be at least a minute. By default there is no limit.
	LogMaxAge time.Duration
}

const (
	defaultAppendLimit   = 10 * time.Second
	defaultLagInterval   = 5 * time.Second
	defaultLagGrowths    = 6
	defaultLagEntries    = 1024
	defaultInstalls      = 3
	defaultInstallWindow = 10 * time.Minute
	defaultLogBytes      = 256 << 20
	defaultTrailingBytes = 1 << 30
)

func (l *Limits) fill() {
	setDefault(&l.Append, defaultAppendLimit)
	setDefault(&l.LagInterval, defaultLagInterval)
	setDefault(&l.LagGrowths, defaultLagGrowths)
	setDefault(&l.LagEntries, defaultLagEntries)
	setDefault(&l.Installs, defaultInstalls)
	setDefault(&l.InstallWindow, defaultInstallWindow)
	// The state is in memory twice while a snapshot is restored, plus garbage.
	setDefault(&l.StateBytes, AvailableMemory()/4)
}

// watchDisk stops the node if a Raft write stalls. It must not depend on Raft, all of which is
// blocked on that write.
func (n *Node) watchDisk() {
	limit := n.config.Limits.Append
	interval := min(limit/4, time.Second)
	hanging := stopwatch{step: 2 * interval}
	var write uint64
	for range ticks(n.living, interval) {
		// An unchanged number means that the same write has been in flight since the last check.
		if number := n.log.disk.writing.Load(); number == 0 || number != write {
			hanging.reset()
			write = number
		}
		if hangs := hanging.look(time.Now()); write != 0 && hangs > limit {
			n.alarms.raiseFatal(watchdogAppend, fmt.Errorf("an append to the log store, or a write of the term or the vote, has been stalled for %v (limit %v): "+
				"check this node's disk, then restart the node", hangs.Round(time.Millisecond), limit))
			return
		}
	}
}

// stopwatch measures how long a condition has lasted while this process was running. It is polled
// regularly, and an unusually long gap between polls means that the process itself was paused or
// the machine suspended. Such a gap counts as a single step, so that it does not trip a watchdog.
type stopwatch struct {
	// step is the most that one poll can add.
	step time.Duration

	last    time.Time
	elapsed time.Duration
}

// look returns the running time since the first poll after the last reset.
func (s *stopwatch) look(now time.Time) time.Duration {
	if !s.last.IsZero() {
		s.elapsed += min(now.Sub(s.last), s.step)
	}
	s.last = now
	return s.elapsed
}

func (s *stopwatch) reset() { s.last, s.elapsed = time.Time{}, 0 }
