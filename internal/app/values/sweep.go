package values

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// Each interval is at most the grace period.
const (
	expiryInterval = time.Minute
	// listInterval is how often the store is searched for objects that have no row.
	listInterval = time.Hour
	// relistInterval replaces it after a failure, which only a complete search can clear.
	relistInterval = 5 * time.Minute
	// newLeaderPause is how long a new leader deletes nothing, because the cluster's clock can jump
	// forward only in an election.
	newLeaderPause = 10 * time.Minute
)

// maxForgotten limits the rows that one command removes.
const maxForgotten = 1000

// maxDeletions is how many objects are deleted at a time. One at a time, a bucket could not keep up with
// moved step results.
const maxDeletions = 32

// Sweep deletes objects after their grace period while this node is the leader, until ctx is done.
func (s *Service) Sweep(ctx context.Context) {
	var reclaiming sync.WaitGroup
	defer reclaiming.Wait()
	reclaiming.Go(func() { s.keepReclaiming(ctx) })

	var listed time.Time
	for followed := time.Now(); retry.Sleep(ctx, min(expiryInterval, s.grace/2)); {
		if _, _, leads := s.node.Leader(); !leads {
			followed = time.Now()
			s.health.recordDelete(nil)
		}
		if time.Since(followed) < min(newLeaderPause, s.grace) {
			continue
		}
		interval := listInterval
		if s.health.get().DeleteError != "" {
			interval = relistInterval
		}
		list := time.Since(listed) >= min(interval, s.grace)
		if list {
			listed = time.Now()
		}
		if err := s.sweepOnce(ctx, s.node.NowMs(), list); err != nil && ctx.Err() == nil {
			s.logger.Warn("value store cleanup failed; will retry", "store", s.store.String(), "error", err)
		}
	}
}

// before subtracts an age from a time on the cluster's clock.
func before(nowMs uint64, age time.Duration) uint64 {
	return nowMs - min(nowMs, uint64(age.Milliseconds()))
}

// A sweep is one round of deletions.
type sweep struct {
	*Service
	mu sync.Mutex
	// failure is the first error of the store.
	failure error
}

// sweepOnce deletes what has expired at a time, and with list also the orphans.
func (s *Service) sweepOnce(ctx context.Context, nowMs uint64, list bool) error {
	round := &sweep{Service: s}
	expiredErr := round.deleteExpired(ctx, before(nowMs, s.grace), unneeded)
	excessErr := round.deleteExpired(ctx, before(nowMs, earlyExpiry), s.quota.excess)
	err := cmp.Or(expiredErr, excessErr)
	if err == nil && list {
		err = round.deleteOrphans(ctx, before(nowMs, s.grace))
	}
	if complete := err == nil && list; complete || round.failure != nil {
		s.health.recordDelete(round.failure)
	}
	return cmp.Or(err, round.failure)
}

// unneeded is like [fsm.View.UnownedValues], but spares what has lost its job since the oldest finish in the
// archive's backlog. The archive may have yet to read such a job's moved results.
func unneeded(v fsm.View, beforeMs uint64, most int) []fsm.Value {
	if archive := v.Archive(0); archive.Cursor.Position < archive.Last {
		beforeMs = min(beforeMs, v.Position().ClockMs-archive.LagMs)
	}
	return v.UnownedValues(beforeMs, most)
}

// deleteExpired deletes the values of deleted jobs, or the unused uploads, that find returns.
func (s *sweep) deleteExpired(ctx context.Context, beforeMs uint64, find func(v fsm.View, beforeMs uint64, most int) []fsm.Value) error {
	for {
		var rows []fsm.Value
		if err := s.read(ctx, func(v fsm.View) { rows = find(v, beforeMs, maxForgotten) }); err != nil || len(rows) == 0 {
			return err
		}
		if err := s.delete(ctx, rows, beforeMs); err != nil {
			return err
		}
	}
}

// delete removes the rows before their objects, so that no write can refer to them any more. What it then
// fails to delete is an orphan.
func (s *sweep) delete(ctx context.Context, rows []fsm.Value, beforeMs uint64) error {
	forget := &fsm.ForgetValues{BeforeMs: beforeMs}
	for _, row := range rows {
		forget.IDs = append(forget.IDs, row.ID)
	}
	if _, err := s.node.Propose(ctx, func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: forget}, nil }); err != nil {
		return err
	}
	for some := range slices.Chunk(rows, maxDeletions) {
		var deleting sync.WaitGroup
		errs := make([]error, len(some))
		for i, row := range some {
			deleting.Go(func() { errs[i] = s.deleteIfUnknown(ctx, row.Key()) })
		}
		deleting.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

// deleteOrphans deletes the old objects that have no row, such as those of writes that were lost.
func (s *sweep) deleteOrphans(ctx context.Context, beforeMs uint64) error {
	clusterID, err := s.clusterID(ctx)
	if err != nil {
		return err
	}
	cutoff := time.UnixMilli(int64(beforeMs))
	for object, err := range s.store.List(ctx, clusterID+"/") {
		if err != nil {
			s.failure = cmp.Or(s.failure, err)
			return err
		}
		if !object.Modified.Before(cutoff) || !s.unknown(ctx, object.Key) {
			continue
		}
		// A row is committed before its object is written, so this read sees it unless it is gone for good.
		if err := s.node.CatchUp(ctx); err != nil {
			return err
		}
		if err := s.deleteIfUnknown(ctx, object.Key); err != nil {
			return err
		}
	}
	return nil
}

// unknown reports whether a key is under this cluster's ID, and has no row. Other objects may belong to
// the cluster from whose backup this one was restored.
func (s *Service) unknown(ctx context.Context, key string) (unknown bool) {
	_ = s.read(ctx, func(v fsm.View) { // a broken node deletes nothing
		id, own := strings.CutPrefix(key, v.Position().ClusterID+"/")
		_, known := v.Value(id)
		unknown = own && !known
	})
	return unknown
}

// deleteIfUnknown returns an error only if the sweep should stop. One object that cannot be deleted must
// not keep all those after it.
func (s *sweep) deleteIfUnknown(ctx context.Context, key string) error {
	if !s.unknown(ctx, key) {
		return nil
	}
	s.logger.Debug("deleting large value", "key", key)
	err := s.store.Delete(ctx, key)
	s.mu.Lock()
	s.failure = cmp.Or(s.failure, err)
	s.mu.Unlock()
	if ctx.Err() != nil || s.health.get().failedProbes > 0 {
		return err
	}
	return nil
}
