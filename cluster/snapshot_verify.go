package cluster

import (
	"context"
	"errors"
	"io"
	"time"
)

// errClosed aborts the background work of a closed node.
var errClosed = errors.New("the node was closed")

// watchSnapshots periodically verifies the retained snapshots. Silent disk corruption would
// otherwise go unnoticed until the next restart, when the log that the snapshot covers is gone. bad
// lists the unreadable snapshots found at startup.
func (s *snapshotter) watchSnapshots(bad []badSnapshot) {
	s.alarmSnapshots(bad)
	verified := s.config.Storage.snapshots.Pinned()
	ticker := time.NewTicker(s.config.SnapshotVerifyInterval)
	defer ticker.Stop()
	backoff := s.config.SnapshotInterval
	for {
		var again <-chan time.Time
		if index, needed := s.verifySnapshots(verified); needed {
			s.replaceSnapshot(s.living, index)
			// That may have failed, and a snapshot that is hidden from Raft causes no further wakeup.
			again = time.After(backoff)
			backoff = min(2*backoff, s.config.SnapshotVerifyInterval)
		} else {
			backoff = s.config.SnapshotInterval
		}
		verified = ""
		select {
		case <-s.closing:
			return
		case <-ticker.C:
		case <-again:
		case <-s.verifyNow:
		}
	}
}

// verifySnapshots reads every retained snapshot at a throttled rate, except the one just verified.
// needed reports whether a new snapshot is required, and index is the entry that it must cover.
func (s *snapshotter) verifySnapshots(verified string) (index uint64, needed bool) {
	store := s.config.Storage.snapshots
	kept, err := store.All()
	if err != nil {
		s.logger.Warn("failed to verify snapshots", "error", err)
		return 0, false
	}
	var bad, found []badSnapshot
	for i, info := range kept {
		if info.ID == verified {
			continue
		}
		err := store.Verify(info, func(file io.Reader, _ int64) io.Reader {
			return &pacedReader{Reader: file, stop: s.closing}
		})
		switch {
		case errors.Is(err, errClosed):
			return 0, false
		case err == nil:
			store.Unhide(info.ID)
			continue
		case store.Outdated(info):
			// Newer snapshots have superseded this one, and it is being deleted.
			continue
		}
		bad = append(bad, badSnapshot{info, err})
		if store.Hide(info.ID) {
			found = append(found, badSnapshot{info, err})
		}
		index = max(index, info.Index)
		needed = needed || i == 0 || len(found) > 0
	}
	s.alarmSnapshots(found)
	s.metrics.corruptSnapshots.Set(float64(len(bad)))
	return index, needed
}

func (s *snapshotter) alarmSnapshots(found []badSnapshot) {
	for _, b := range found {
		s.metrics.corruptSnapshots.Inc()
		s.alarms.raise(watchdogSnapshot, "snapshot is unreadable: check the disk, and do not stop this node until it logs that it has replaced the snapshot",
			"file", s.config.Storage.snapshots.Path(b.ID), "index", b.Index, "error", b.err)
	}
}

// replaceSnapshot takes a new snapshot as soon as the state has applied all entries that the
// corrupt ones covered.
func (s *snapshotter) replaceSnapshot(ctx context.Context, index uint64) {
	store := s.config.Storage.snapshots
	before := store.Newest()
	for ctx.Err() == nil {
		if s.replica.awaitApplied(ctx, index) != nil {
			return
		}
		if err := s.take(ctx); err != nil {
			if s.living.Err() == nil {
				s.logger.Error("failed to replace unreadable snapshot; will retry", "error", err)
			}
			return
		}
		if taken := store.Newest(); taken != before {
			s.logger.Info("replaced unreadable snapshot", "file", store.Path(taken))
			return
		}
		// Raft takes no snapshot until it has applied an entry since startup.
		index = s.replica.applied.Load() + 1
	}
}
