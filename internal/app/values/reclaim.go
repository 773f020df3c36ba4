package values

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// This file makes room for callers that have reached the upload quota. Every repeated, merged or rejected
// submit leaves an upload, and those must not stop the results of started jobs until they expire.

// reclaimAge is how long a client has to use an upload before that can be deleted to make room.
const reclaimAge = time.Minute

// slowBytesPerMs is the slowest transfer that is given time to finish, as in the SDKs' timeouts.
const slowBytesPerMs = 100

// keepReclaiming need not pause after an election: if the clock has jumped, a client only uploads again.
func (s *Service) keepReclaiming(ctx context.Context) {
	for retry.Sleep(ctx, recheckInterval) {
		s.reclaim(ctx, s.node.NowMs())
	}
}

func (s *Service) reclaim(ctx context.Context, nowMs uint64) {
	beforeMs := before(nowMs, reclaimAge)
	for name := range s.quota.takeRejected() {
		rows := s.abandoned(ctx, name, beforeMs)
		if len(rows) == 0 {
			continue
		}
		s.logger.Warn("upload quota reached; deleting the oldest unused uploads", "caller", name, "count", len(rows))
		round := &sweep{Service: s}
		_ = round.delete(ctx, rows, beforeMs) // the caller's next rejection tries again
		if round.failure != nil {
			s.health.recordDelete(round.failure)
		}
	}
}

// abandoned returns as many of a caller's oldest uploads as free half of its quota. It spares those that
// may still be in progress, or else slow transfers could keep evicting each other.
func (s *Service) abandoned(ctx context.Context, name string, beforeMs uint64) (rows []fsm.Value) {
	var counted []fsm.Value
	var used uint64
	sinceMs := s.countedSinceMs()
	_ = s.read(ctx, func(v fsm.View) { // a broken node deletes nothing
		for row := range v.Uploads(name, sinceMs) {
			if row.By != name {
				return
			}
			counted = append(counted, row)
			used += weight(row.Size)
		}
	})
	for _, row := range counted {
		if row.SinceMs >= beforeMs || !s.quota.short(used) || len(rows) == maxForgotten || s.health.get().failedProbes > 0 {
			break
		}
		if row.SinceMs+row.Size/slowBytesPerMs < beforeMs || s.hasObject(ctx, row) {
			rows = append(rows, row)
			used -= weight(row.Size)
		}
	}
	return rows
}

func (s *Service) hasObject(ctx context.Context, row fsm.Value) bool {
	object, err := s.store.Get(ctx, row.Key())
	return err == nil && object.Close() == nil
}
