package leasing

import (
	"crypto/sha256"
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxUnusedUploads bounds the receipts of jobs that never return to this worker.
const maxUnusedUploads = 10_000

// unusedUploads has the receipts of attempts that have yielded between an upload and its write. If each
// replay uploaded the value again, a long wait for room would use up the upload quota.
type unusedUploads struct {
	mu       sync.Mutex
	receipts map[uploadKey]registry.LargeValue
}

type uploadKey struct {
	jobID string
	hash  [sha256.Size]byte
}

func (u *unusedUploads) keep(jobID string, value registry.JSON, large registry.LargeValue) {
	hash := sha256.Sum256([]byte(value))
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.receipts == nil || len(u.receipts) >= maxUnusedUploads {
		u.receipts = make(map[uploadKey]registry.LargeValue)
	}
	u.receipts[uploadKey{jobID, hash}] = large
}

// take returns a receipt only once, because it may have expired.
func (u *unusedUploads) take(jobID string, value registry.JSON) (registry.LargeValue, bool) {
	key := uploadKey{jobID, sha256.Sum256([]byte(value))}
	u.mu.Lock()
	defer u.mu.Unlock()
	large, found := u.receipts[key]
	delete(u.receipts, key)
	return large, found
}
