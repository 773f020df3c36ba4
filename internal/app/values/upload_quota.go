package values

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// DefaultUploadQuota is how many bytes of unused uploads one caller may have.
const DefaultUploadQuota = 8 << 30

// earlyExpiry replaces a longer grace period for the uploads of a caller that has used half of its quota.
const earlyExpiry = time.Hour

// uploadQuota bounds the uploads that no write has used. It applies to each caller, so that one cannot
// stop the others. Only the leader enforces it.
type uploadQuota struct {
	limit uint64

	mu sync.Mutex
	// pending has each caller's bytes that were admitted, and may not be in the state yet.
	pending map[string]uint64
	// rejected has the callers for which [Service.reclaim] has yet to make room.
	rejected map[string]bool
}

// weight has a minimum, so that small uploads cannot use up the rows that all callers share.
func weight(size uint64) uint64 { return max(size, registry.MaxJSONBytes) }

// countedSinceMs returns the time from which uploads count. Retries during an outage leave many without
// an object, and counting them would prolong it.
func (s *Service) countedSinceMs() uint64 {
	return before(s.node.NowMs(), time.Since(s.health.get().workingSince)+time.Millisecond) // rounded up
}

// admit reserves room for an upload. Call release once that is in the state, or has failed.
func (s *Service) admit(ctx context.Context, size uint64) (release func(), err error) {
	var name string
	if caller := registry.OptionsFrom(ctx).Caller; caller != nil {
		name = caller.Name
	}
	sinceMs := s.countedSinceMs()

	q := &s.quota
	q.mu.Lock()
	defer q.mu.Unlock()
	used := q.pending[name] + weight(size)
	err = s.read(ctx, func(v fsm.View) {
		for row := range v.Uploads(name, sinceMs) {
			if row.By != name || used > q.limit {
				return
			}
			used += weight(row.Size)
		}
	})
	if err != nil {
		return nil, err
	}
	if used > q.limit {
		q.rejected[name] = true
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: rules.FieldValueStore, Limit: new(q.limit), RetryAfterMs: new(uint64(1000))},
			"the unused uploads of %s would exceed %d bytes: try again later, or raise --upload-quota",
			cmp.Or(name, "this cluster's clients"), q.limit)
	}
	q.pending[name] += weight(size)
	return func() { q.release(name, size) }, nil
}

func (q *uploadQuota) release(name string, size uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending[name] -= weight(size)
	if q.pending[name] == 0 {
		delete(q.pending, name)
	}
}

func (q *uploadQuota) takeRejected() (names map[string]bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	names, q.rejected = q.rejected, make(map[string]bool)
	return names
}

// short reports whether a caller has used half of its quota, or has no room for the largest value.
func (q *uploadQuota) short(used uint64) bool {
	return used+max(q.limit/2, registry.MaxValueBytes) > q.limit
}

// excess returns up to most uploads from before a time, of callers that have used half of their quota.
func (q *uploadQuota) excess(v fsm.View, beforeMs uint64, most int) (rows []fsm.Value) {
	used := make(map[string]uint64)
	for row := range v.Uploads("", 0) {
		used[row.By] += weight(row.Size)
	}
	for row := range v.Uploads("", 0) {
		if len(rows) == most {
			break
		}
		if q.short(used[row.By]) && row.SinceMs < beforeMs {
			rows = append(rows, row)
		}
	}
	return rows
}
