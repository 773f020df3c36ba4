package cluster

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// watchLogSize drives log compaction. It takes a snapshot when the log has grown enough since the
// last one, and limits the size of the trailing log.
func (s *snapshotter) watchLogSize() {
	interval := s.config.SnapshotInterval
	tick := min(time.Second, interval)
	// Add jitter, so that nodes that started together do not take snapshots at the same time.
	pause := func() time.Duration { return interval + rand.N(interval) }
	var failed time.Time
	look := time.Now().Add(pause())
	for range ticks(s.living, tick) {
		// Raft limits the trailing log by entries, not bytes.
		if err := s.raft.reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = s.trailing() }); err != nil {
			s.logger.Warn("failed to update trailing log limit", "error", err)
		}
		var bytes, entries uint64
		if time.Since(failed) > interval {
			bytes = s.replica.growth.bytes()
		}
		if time.Now().After(look) {
			look = time.Now().Add(pause())
			entries = s.entriesSinceSnapshot()
		}
		limit := s.chooseSpacing()
		var err error
		switch {
		case bytes >= limit.bytes.latest || entries >= limit.entries.latest:
			err = s.compact(entries)
		case bytes >= limit.bytes.due || entries >= limit.entries.due:
			var taken bool
			taken, err = s.compactInTurn(entries, tick)
			if !taken && entries >= limit.entries.due {
				look = time.Time{} // ask again at the next tick
			}
		}
		if err != nil && s.living.Err() == nil {
			s.logger.Warn("failed to take snapshot", "error", err)
			failed = time.Now()
		}
	}
}

func (s *snapshotter) compact(entries uint64) error {
	s.logger.Info("taking a snapshot", "log_entries", entries, "log_bytes", s.replica.growth.bytes())
	return s.take(context.Background())
}

// compactInTurn takes a snapshot unless another member is taking one, so that a quorum stays free of
// that work. The node announces its snapshot before it asks, so of two that ask at once at least one
// yields. If both do, the random delay separates their next attempts.
func (s *snapshotter) compactInTurn(entries uint64, tick time.Duration) (taken bool, err error) {
	if !retry.Sleep(s.living, rand.N(tick)/4) {
		return false, nil
	}
	s.taking.Add(1)
	defer s.taking.Add(-1)
	if s.peerIsTaking() || s.living.Err() != nil {
		return false, nil
	}
	return true, s.compact(entries)
}

// peerIsTaking reports whether another member is taking a snapshot. One that does not respond is
// not waited for, and neither is a standby, which belongs to no quorum.
func (s *snapshotter) peerIsTaking() bool {
	ctx, cancel := context.WithTimeout(s.living, statusTimeout)
	defer cancel()
	var found atomic.Bool
	servers := s.replica.withoutStandbys(s.raft.servers())
	inParallel(len(servers), func(i int) {
		id := string(servers[i].ID)
		if id == s.config.ID {
			return
		}
		if status, err := s.config.Peers.NodeStatus(ctx, id); err == nil && status.Snapshotting {
			found.Store(true)
			// Withdraw at once, or two nodes that wait for a silent third would keep yielding.
			cancel()
		}
	})
	return found.Load()
}

// chooseSpacing returns the scaled spacing if the disk has room for it, and else the fixed one. It
// publishes the result for compaction, the status and the metrics.
func (s *snapshotter) chooseSpacing() spacing {
	base, grown := s.replica.growth.read()
	state := s.replica.stateBytes()
	chosen, fixed := s.config.scaledSpacing(base, state), s.config.fixedSpacing()
	var short uint64
	if chosen != fixed {
		free, err := s.config.freeSpace(s.config.Storage.dir)
		missing := s.config.shortfall(chosen, diskUse{free: free, log: s.log.diskBytes(), grown: grown, snapshot: base.fileBytes, state: state})
		// A small state loses only its turn-taking, which is not worth a report.
		if err == nil && (chosen.bytes.due > fixed.bytes.due || chosen.entries.due > fixed.entries.due) {
			short = missing
		}
		if err != nil || missing > 0 {
			chosen = fixed
		}
	}
	if before := s.shortBytes.Swap(short); before == 0 && short > 0 {
		s.logger.Warn("disk is too small to space snapshots by their size: add disk space; until then snapshots are more frequent", "missing_bytes", short)
	}
	s.dueBytes.Store(chosen.bytes.due)
	s.keepsPrevious.Store(chosen.keepsPrevious)
	return chosen
}

// entriesSinceSnapshot returns the number of applied entries that no snapshot covers.
func (s *snapshotter) entriesSinceSnapshot() uint64 {
	covered, err := s.config.Storage.snapshots.HighWaterMark()
	if err != nil {
		s.logger.Warn("failed to count log entries since last snapshot", "error", err)
	}
	return excess(s.replica.applied.Load(), covered)
}
