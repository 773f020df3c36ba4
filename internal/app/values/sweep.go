package values

import (
	"context"
	"strings"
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
	// newLeaderPause is how long a new leader deletes nothing, because the cluster's clock can jump
	// forward only in an election.
	newLeaderPause = 10 * time.Minute
)

// maxForgotten limits the rows that one command removes.
const maxForgotten = 1000

// Sweep deletes objects after their grace period while this node is the leader, until ctx is done.
func (s *Service) Sweep(ctx context.Context) {
	var listed time.Time
	for followed := time.Now(); retry.Sleep(ctx, min(expiryInterval, s.grace/2)); {
		if _, _, leads := s.node.Leader(); !leads {
			followed = time.Now()
		}
		if time.Since(followed) < min(newLeaderPause, s.grace) {
			continue
		}
		err := s.deleteExpired(ctx)
		if err == nil && time.Since(listed) >= min(listInterval, s.grace) {
			listed, err = time.Now(), s.deleteOrphans(ctx)
		}
		if err != nil && ctx.Err() == nil {
			s.logger.Warn("value store cleanup failed; will retry", "store", s.store.String(), "error", err)
		}
	}
}

func (s *Service) cutoffMs() uint64 {
	nowMs := s.node.NowMs()
	return nowMs - min(nowMs, uint64(s.grace.Milliseconds()))
}

// deleteExpired deletes the values of deleted jobs, and the uploads that were never used. Their rows go
// first, so that no write can refer to them any more. What it then fails to delete is an orphan.
func (s *Service) deleteExpired(ctx context.Context) error {
	for {
		forget := &fsm.ForgetValues{BeforeMs: s.cutoffMs()}
		var rows []fsm.Value
		if err := s.read(ctx, func(v fsm.View) { rows = v.UnownedValues(forget.BeforeMs, maxForgotten) }); err != nil || len(rows) == 0 {
			return err
		}
		for _, row := range rows {
			forget.IDs = append(forget.IDs, row.ID)
		}
		if _, err := s.node.Propose(ctx, func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: forget}, nil }); err != nil {
			return err
		}
		for _, row := range rows {
			if err := s.deleteIfUnknown(ctx, row.Key()); err != nil {
				return err
			}
		}
	}
}

// deleteOrphans deletes the old objects that have no row, such as those of writes that were lost.
func (s *Service) deleteOrphans(ctx context.Context) error {
	var clusterID string
	if err := s.read(ctx, func(v fsm.View) { clusterID = v.Position().ClusterID }); err != nil {
		return err
	}
	cutoff := time.UnixMilli(int64(s.cutoffMs()))
	for object, err := range s.store.List(ctx, clusterID+"/") {
		if err != nil {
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

func (s *Service) deleteIfUnknown(ctx context.Context, key string) error {
	if !s.unknown(ctx, key) {
		return nil
	}
	s.logger.Debug("deleting large value", "key", key)
	return s.store.Delete(ctx, key)
}
