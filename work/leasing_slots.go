package work

import (
	"math"
	"time"

	"github.com/holdfast-registry/holdfast/work/internal/slots"
)

// slotPollInterval is how often an attempt that waits for a slot checks whether it has to end.
const slotPollInterval = 200 * time.Millisecond

// reclaimSlot ends a loan, if there is one. The caller does not hold the journal's lock.
func (r *leased) reclaimSlot() {
	if r.slot.HasLent.Load() {
		r.awaitSlot(r.slots.Reclaim(&r.slot))
	}
}

// awaitSlot waits until granted is closed, unless it is nil.
func (r *leased) awaitSlot(granted <-chan struct{}) {
	if granted == nil {
		return
	}
	began, limit := time.Now(), r.longestWait(0)
	for time.Since(began) < limit && !r.owner.stopsWaiting() {
		select {
		case <-granted:
			return
		case <-time.After(min(slotPollInterval, limit-time.Since(began))):
		}
		if time.Since(began) >= slots.MaxSlotWait {
			r.slots.UnblockQueue()
		}
	}
	r.slots.StopWaiting(&r.slot)
}

// heldBytes estimates the memory of an attempt, apart from the values that it has yet to store.
func (r *leased) heldBytes() int {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	return len(r.process.Input.Metadata) + r.journal.bytes + int(r.downloadedBytes.Load())
}

// longestWait returns how long a wait may last that began some time ago. An attempt that timed out
// instead would count as a failure, and hide the reason for the wait.
func (r *leased) longestWait(ago time.Duration) time.Duration {
	limit := time.Duration(r.process.Policy.AttemptMs) * time.Millisecond
	if limit == 0 {
		return math.MaxInt64
	}
	left := limit - limit/20 - (r.shared.clock() - ago - r.began)
	return left / 5 * 4
}
