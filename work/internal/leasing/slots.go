package leasing

import (
	"math"
	"time"

	"github.com/holdfast-registry/holdfast/work/internal/slots"
)

// slotPollInterval is how often an attempt that waits for a slot checks whether it has to end.
const slotPollInterval = 200 * time.Millisecond

// ReclaimSlot ends a loan, if there is one. The caller does not hold the journal's lock.
func (a *Attempt) ReclaimSlot() {
	if a.Slot.HasLent.Load() {
		a.AwaitSlot(a.Slots.Reclaim(&a.Slot))
	}
}

// AwaitSlot waits until granted is closed, unless it is nil.
func (a *Attempt) AwaitSlot(granted <-chan struct{}) {
	if granted == nil {
		return
	}
	began, limit := time.Now(), a.LongestWait(0)
	for time.Since(began) < limit && !a.Owner.StopsWaiting() {
		select {
		case <-granted:
			return
		case <-time.After(min(slotPollInterval, limit-time.Since(began))):
		}
		if time.Since(began) >= slots.MaxSlotWait {
			a.Slots.UnblockQueue()
		}
	}
	a.Slots.StopWaiting(&a.Slot)
}

// HeldBytes estimates the memory of an attempt, apart from the values that it has yet to store.
func (a *Attempt) HeldBytes() int {
	a.Journal.Lock()
	defer a.Journal.Unlock()
	return len(a.Process.Input.Metadata) + a.Journal.bytes + int(a.downloadedBytes.Load())
}

// LongestWait returns how long a wait may last that began some time ago. An attempt that timed out
// instead would count as a failure, and hide the reason for the wait.
func (a *Attempt) LongestWait(ago time.Duration) time.Duration {
	limit := time.Duration(a.Process.Policy.AttemptMs) * time.Millisecond
	if limit == 0 {
		return math.MaxInt64
	}
	left := limit - limit/20 - (a.Shared.Clock() - ago - a.Began)
	return left / 5 * 4
}
