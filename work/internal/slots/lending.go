package slots

import (
	"slices"
	"time"
)

const (
	// MinLenderBytes stands for the handler's own memory, which the worker cannot measure.
	MinLenderBytes = 128 << 10
	// MaxSlotWait is how long the queue for slots may stand still before one attempt exceeds the concurrency.
	// The jobs in the slots may be waiting for a lock that it holds.
	MaxSlotWait = time.Minute
)

// UnblockQueue lets only one attempt continue without a slot, because hundreds may have queued at once.
func (t *Table) UnblockQueue() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.queued) > 0 && time.Since(t.grantedAt) >= MaxSlotWait {
		t.grant(t.queued[0])
	}
}

// Lend frees the slot of an attempt until Reclaim, if the budget or the overflow allows it.
func (t *Table) Lend(use *Use, bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if use.freed || use.granted != nil {
		return
	}
	if !t.charge(use, bytes) {
		if t.overflow >= t.concurrency {
			return
		}
		use.overflow = 1
		t.overflow++
	}
	use.lent = true
	use.HasLent.Store(true)
	t.freeSlot(use)
}

// Reclaim ends a loan. It returns a channel if the attempt has to wait for its slot.
func (t *Table) Reclaim(use *Use) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if use.lent {
		t.refund(use)
		use.freed, use.lent = false, false
		t.running++
		t.queueIfFull(use)
	}
	return use.granted
}

// Enter is like Reclaim for a new attempt, whose slot a lender may have taken during the claim.
func (t *Table) Enter(use *Use) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queueIfFull(use)
	return use.granted
}

func (t *Table) queueIfFull(use *Use) {
	if t.running-len(t.queued) > t.concurrency {
		use.granted = make(chan struct{})
		t.queued = append(t.queued, use)
	}
}

// grant ends an attempt's wait for a slot, if it is waiting. The caller holds the lock.
func (t *Table) grant(use *Use) {
	if i := slices.Index(t.queued, use); i >= 0 {
		t.queued = slices.Delete(t.queued, i, i+1)
		close(use.granted)
		use.granted = nil
		t.grantedAt = time.Now()
	}
}

// StopWaiting lets an attempt continue, with or without a slot.
func (t *Table) StopWaiting(use *Use) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.grant(use)
}
