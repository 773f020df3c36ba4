package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
)

// The watchdogs, as they stand in the metric of their alarms.
const (
	// watchdogAppend: one write of raft to the disk takes too long, or fails: to
	// the log, or of the term and the vote. Raft's heartbeats go on without the
	// disk, so nobody would take over, or this node again. Fatal.
	watchdogAppend = "log_append"
	// watchdogTakeover: the takeover of a term is not applied. Fatal.
	watchdogTakeover = "takeover"
	// watchdogTransfer: raft refuses writes because of a leadership transfer
	// that is over (hashicorp/raft issue 696). Fatal.
	watchdogTransfer = "leadership_transfer"
	// watchdogInstall: snapshots are sent to one peer again and again
	// (hashicorp/raft issue 697).
	watchdogInstall = "snapshot_install"
	// watchdogLag: a peer falls behind although it hears the heartbeats
	// (hashicorp/raft issue 612).
	watchdogLag = "follower_lag"
	// watchdogSnapshot: a snapshot on this disk cannot be read.
	watchdogSnapshot = "snapshot_corrupt"
	// watchdogWrite: the disk does not take a snapshot.
	watchdogWrite = "snapshot_write"
	// watchdogClock: the clock of a member, or of the state, is off.
	watchdogClock = "clock"
	// watchdogQuota: the state is close to its quota.
	watchdogQuota = "state_quota"
	// watchdogHistory: the cluster has lost entries that this node had applied.
	watchdogHistory = "lost_entries"
	// watchdogMissing: a client has seen writes that the cluster has lost.
	watchdogMissing = "missing_writes"
	// watchdogCertificate: changed files of the node's certificate are not used.
	watchdogCertificate = "certificate"
)

var watchdogNames = []string{watchdogAppend, watchdogTakeover, watchdogTransfer, watchdogInstall, watchdogLag, watchdogSnapshot, watchdogWrite, watchdogClock, watchdogQuota, watchdogHistory, watchdogMissing, watchdogCertificate}

// Limits tell when the watchdogs raise alarms. Zero values become the defaults.
type Limits struct {
	// Append is how long one append to the log store may take, or one write of
	// the term or the vote.
	Append time.Duration
	// LagInterval is how often peers are asked how far they are; LagGrowths is
	// for how many times in a row the lag must have grown, to more than
	// LagEntries.
	LagInterval time.Duration
	LagGrowths  int
	LagEntries  uint64
	// Installs is how many snapshots may be sent to one peer within
	// InstallWindow.
	Installs      int
	InstallWindow time.Duration
	// LogBytes is how much may be appended to the log before a snapshot.
	LogBytes uint64
	// TrailingBytes is how much of the log may stay behind a snapshot; the
	// number of entries is bounded as well.
	TrailingBytes uint64
	// StateBytes is the quota: about how much memory the state may take before
	// new processes, events and grants are refused.
	StateBytes uint64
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
	setDefault(&l.LogBytes, defaultLogBytes)
	setDefault(&l.TrailingBytes, defaultTrailingBytes)
	// The state exists twice while a snapshot is restored, and garbage comes on top.
	setDefault(&l.StateBytes, AvailableMemory()/4)
}

// alarm counts an alarm and says what to do.
func (n *Node) alarm(watchdog, advice string, args ...any) {
	text := advice
	for i := 0; i+1 < len(args); i += 2 {
		text += fmt.Sprintf("; %v: %v", args[i], args[i+1])
	}
	n.raise(watchdog, text)
	n.logger.Error(advice, append([]any{"watchdog", watchdog}, args...)...)
}

// fatalAlarm is an alarm after which the node cannot go on.
func (n *Node) fatalAlarm(watchdog string, err error) {
	n.raise(watchdog, err.Error())
	n.fatal(err)
}

// watchDisk looks at the writes of raft to the disk: one that hangs is fatal. It
// waits for nothing else, as all of raft waits for that write.
func (n *Node) watchDisk() {
	defer n.background.Done()
	limit := n.config.Limits.Append
	interval := min(limit/4, time.Second)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	hanging := stopwatch{step: 2 * interval}
	var write uint64
	for {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		// The same write as at the last look has gone on since then.
		if number := n.log.disk.writing.Load(); number == 0 || number != write {
			hanging.reset()
			write = number
		}
		if hangs := hanging.look(time.Now()); write != 0 && hangs > limit {
			n.fatalAlarm(watchdogAppend, fmt.Errorf("an append to the log store, or a write of the term or the vote, has taken more than %v, the limit is %v: "+
				"look at the disk of this node, then start the node again", hangs.Round(time.Millisecond), limit))
			return
		}
	}
}

// watchLogSize bounds the log. It takes a snapshot when the log has grown much since the last
// one, and limits the size of the part that stays behind a snapshot.
func (n *Node) watchLogSize() {
	defer n.background.Done()
	interval := n.config.SnapshotInterval
	ticker := time.NewTicker(min(time.Second, interval))
	defer ticker.Stop()
	// Nodes that were started together must not write their snapshots together.
	pause := func() time.Duration { return interval + rand.N(interval) }
	var failed time.Time
	look := time.Now().Add(pause())
	for {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		n.adjustTrailing()
		bytes, entries := n.log.bytes.Load(), uint64(0)
		if time.Now().After(look) {
			look = time.Now().Add(pause())
			entries = n.entriesSinceSnapshot()
		}
		if entries >= n.config.SnapshotEntries || bytes >= n.config.Limits.LogBytes && time.Since(failed) > interval {
			n.logger.Info("taking a snapshot", "log_entries", entries, "log_bytes", bytes)
			if err := n.TakeSnapshot(context.Background()); err != nil {
				n.logger.Warn("no snapshot was taken", "error", err)
				failed = time.Now()
			}
		}
	}
}

// entriesSinceSnapshot is how many entries the state has that no snapshot has.
func (n *Node) entriesSinceSnapshot() uint64 {
	covered, err := n.config.Storage.snapshots.HighWaterMark()
	if err != nil {
		n.logger.Warn("nobody knows how many entries have gathered since the last snapshot", "error", err)
	}
	return max(n.replica.applied.Load(), covered) - covered
}

// snapshotFailed raises the alarm: the node serves on, with a log that grows.
func (n *Node) snapshotFailed(err error) {
	n.alarm(watchdogWrite, "the disk does not take a snapshot: make room on it, or mend it. Until one is written the log grows, and so does the time that a restart takes",
		"error", err, "log_bytes", n.log.bytes.Load())
}

// peerLag is what the lag watchdog remembers of a peer.
type peerLag struct {
	lag     uint64
	growths int
}

// watchLag asks, while this node leads, how far its peers are.
func (n *Node) watchLag() {
	defer n.background.Done()
	ticker := time.NewTicker(n.config.Limits.LagInterval)
	defer ticker.Stop()
	lags := make(map[raft.ServerID]*peerLag)
	for {
		select {
		case <-n.closing:
			return
		case <-ticker.C:
		}
		if n.leadership.Load() == nil {
			clear(lags)
			n.metrics.lag.Reset()
			continue
		}
		for _, server := range n.servers() {
			if string(server.ID) != n.config.ID {
				n.measureLag(server, lags)
			}
		}
	}
}

// measureLag asks one peer. A peer that does not answer, or has lost contact
// itself, is simply away, which others notice.
func (n *Node) measureLag(server raft.Server, lags map[raft.ServerID]*peerLag) {
	ctx, cancel := context.WithTimeout(context.Background(), statusTimeout)
	defer cancel()
	status, err := n.config.Peers.NodeStatus(ctx, string(server.ID))
	if err != nil || time.Duration(status.LastContactMs)*time.Millisecond > n.config.Timing.Heartbeat {
		delete(lags, server.ID)
		return
	}
	lag := n.replica.applied.Load() - min(n.replica.applied.Load(), status.AppliedIndex)
	n.metrics.lag.WithLabelValues(string(server.ID)).Set(float64(lag))
	before := lags[server.ID]
	if before == nil || lag <= before.lag {
		lags[server.ID] = &peerLag{lag: lag}
		return
	}
	before.lag, before.growths = lag, before.growths+1
	if limits := n.config.Limits; before.growths >= limits.LagGrowths && lag > limits.LagEntries {
		n.alarm(watchdogLag, "this peer falls further and further behind although it hears the heartbeats: look at its disk and its log; if both are well, restart it, and if that does not help, the leader",
			"peer", server.ID, "lag_entries", lag, "grown_times", before.growths)
		before.growths = 0
	}
}
