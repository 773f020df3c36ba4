package cluster

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// logExpiry enforces [Limits.LogMaxAge] in rounds. After a round, no log segment or snapshot predates
// the round before. See ADR 0053.
type logExpiry struct {
	*snapshotter
	catchUp func(context.Context) error
	// awaited is the index that the latest round needs. An idle leader writes entries up to it.
	awaited atomic.Uint64
}

// maxExpiryRetry bounds the wait after a failed round, so that overdue files go soon after a repair.
const maxExpiryRetry = 5 * time.Minute

// run starts a round every quarter of the maximum age, and sooner if the files are older than that
// schedule explains, as they are after a restart.
func (e *logExpiry) run() {
	quarter := e.config.Limits.LogMaxAge / 4
	if quarter <= 0 {
		return
	}
	overdue := func() bool { return e.config.Storage.oldestFileAge() >= 2*quarter }
	tick := min(quarter/15, 10*time.Second)
	last, backoff, failed := time.Now(), tick, false
	for retry.Sleep(e.living, tick) {
		since := time.Since(last)
		due := since >= quarter || since >= backoff && overdue()
		if !due || !e.caughtUp(max(maxReadWait, quarter/2)) {
			continue
		}
		last = time.Now()
		err := e.round(last.Add(quarter / 2))
		if err != nil && e.living.Err() == nil {
			e.logger.Warn("failed to remove expired log entries and snapshots; will retry", "error", err)
		}
		switch {
		case err != nil:
			backoff = min(2*backoff, maxExpiryRetry)
		case overdue() && !failed: // further rounds do not help if the leader's clock is far behind
			backoff = min(2*backoff, quarter)
		default: // after a failure, only the second round removes the fallback snapshot
			backoff = tick
		}
		failed = err != nil
	}
}

// caughtUp waits for the leader's writes so far, because a snapshot of a lagging state would contain
// what the cluster has already deleted. Other checks report a node that has no leader, or lags.
func (e *logExpiry) caughtUp(timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(e.living, timeout)
	defer cancel()
	return e.catchUp(ctx) == nil
}

// round waits until the deadline at most for the snapshots of other members.
func (e *logExpiry) round(deadline time.Time) error {
	e.config.Storage.log.Rotate()
	awaited := e.raft.LastIndex() + rules.MinTrailingLogs
	previous := e.awaited.Swap(awaited)
	stalled := time.AfterFunc(time.Until(deadline), func() {
		e.logger.Warn("expired log entries stay until the leader writes more: check that there is a leader")
	})
	err := e.replica.awaitApplied(e.living, awaited)
	stalled.Stop()
	if err != nil {
		return err
	}
	if err := e.snapshotBy(deadline); err != nil {
		return err
	}
	if err := e.removeBefore(cmp.Or(previous, awaited)); err != nil {
		return err
	}
	if err := e.config.Storage.snapshots.RemoveOutdated(); err != nil {
		return err
	}
	e.logger.Info("removed expired log entries and snapshots", "oldest_file_age", e.config.Storage.oldestFileAge().Round(time.Second))
	return nil
}

func (e *logExpiry) snapshotBy(deadline time.Time) error {
	for time.Now().Before(deadline) {
		if taken, err := e.compactInTurn(e.entriesSinceSnapshot(), time.Second); taken {
			return err
		}
		if !retry.Sleep(e.living, time.Second) {
			return errClosed
		}
	}
	return e.compact(e.entriesSinceSnapshot())
}

// removeBefore removes the entries before an index, except those that the previous snapshot needs. That
// includes its last entry, which Raft reads for a follower that has installed that snapshot.
func (e *logExpiry) removeBefore(index uint64) error {
	kept, err := e.config.Storage.snapshots.List()
	if err != nil || len(kept) < 2 {
		return err
	}
	first, err := e.log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := e.log.LastIndex()
	if err != nil {
		return err
	}
	// Entries that are not applied do not count toward the minimum, since Raft may yet truncate them.
	end := min(last, e.replica.applied.Load())
	return e.log.DeleteRange(first, min(index-1, kept[1].Index-1, excess(end, rules.MinTrailingLogs)))
}

// oldestFileAge returns the age of the oldest log segment or snapshot, or 0 if there is none.
func (s *Storage) oldestFileAge() (age time.Duration) {
	for _, began := range []time.Time{s.log.Oldest(), s.snapshots.Oldest()} {
		if !began.IsZero() {
			age = max(age, time.Since(began))
		}
	}
	return age
}
