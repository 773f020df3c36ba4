package work

import (
	"slices"
	"time"
)

// An attempt that waits for room or for the value store, and cannot yield, keeps its lease and lends its
// slot to other jobs. It takes a slot back before its code continues. Spec 9.4 and ADR 0037.

const (
	// minLenderBytes stands for the handler's own memory, which the worker cannot measure.
	minLenderBytes = 128 << 10
	// maxSlotWait is how long the queue for slots may stand still before one attempt exceeds the concurrency.
	// The jobs in the slots may be waiting for a lock that it holds.
	maxSlotWait = time.Minute
)

// mayLend reports whether the worker's options allow a loan now.
func (r *Run) mayLend() bool {
	switch w := r.worker; {
	case w.noPrefetch:
		return false
	case w.maxHung == nil:
		return w.concurrency > 1 // programs use a single slot as a lock
	case *w.maxHung > 0:
		return true
	}
	// Until then, even a handler that has returned may restart.
	select {
	case <-r.over:
		return true
	default:
		return false
	}
}

// tryLend lends the slot of an attempt that has been waiting since blockedAt, unless its code is running.
// outsideCalls is how many of its functions are known to be blocked without being in a call.
func (r *Run) tryLend(blockedAt time.Time, outsideCalls int) {
	if time.Since(blockedAt) < yieldPatience || !r.mayLend() {
		return
	}
	bytes := max(minLenderBytes, r.heldBytes()+int(r.unstoredBytes.Load()))
	j := &r.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if p := j.pass; p != nil && p.busyFunctions() <= outsideCalls {
		r.slots.lend(&r.slot, bytes+p.pendingBytes)
	}
}

// busyFunctions counts the handler and the step functions that are running, and are not in a call.
func (p *pass) busyFunctions() (busy int) {
	if p.root.calls == 0 && !p.finishing && !p.run.loadsInput.Load() {
		busy++
	}
	for s := range p.running {
		if s.calls == 0 {
			busy++
		}
	}
	return busy
}

// reclaimSlot ends a loan, if there is one. The caller does not hold the journal's lock.
func (r *Run) reclaimSlot() {
	if r.slot.hasLent.Load() {
		r.awaitSlot(r.slots.reclaim(&r.slot))
	}
}

// awaitSlot waits until granted is closed, unless it is nil.
func (r *Run) awaitSlot(granted <-chan struct{}) {
	if granted == nil {
		return
	}
	began, limit := time.Now(), r.longestWait(0)
	for time.Since(began) < limit && !r.stopsWaiting() {
		select {
		case <-granted:
			return
		case <-time.After(min(pollInterval, limit-time.Since(began))):
		}
		if time.Since(began) >= maxSlotWait {
			r.slots.unblockQueue()
		}
	}
	r.slots.mu.Lock()
	defer r.slots.mu.Unlock()
	r.slots.grant(&r.slot)
}

// unblockQueue lets only one attempt continue without a slot, because hundreds may have queued at once.
func (t *slotTable) unblockQueue() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.queued) > 0 && time.Since(t.grantedAt) >= maxSlotWait {
		t.grant(t.queued[0])
	}
}

// lend frees the slot of an attempt until reclaim, if the budget or the overflow allows it.
func (t *slotTable) lend(use *slotUse, bytes int) {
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
	use.hasLent.Store(true)
	t.freeSlot(use)
}

// reclaim ends a loan. It returns a channel if the attempt has to wait for its slot.
func (t *slotTable) reclaim(use *slotUse) <-chan struct{} {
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

// enter is like reclaim for a new attempt, whose slot a lender may have taken during the claim.
func (t *slotTable) enter(use *slotUse) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queueIfFull(use)
	return use.granted
}

func (t *slotTable) queueIfFull(use *slotUse) {
	if t.running-len(t.queued) > t.concurrency {
		use.granted = make(chan struct{})
		t.queued = append(t.queued, use)
	}
}

// grant ends an attempt's wait for a slot, if it is waiting. The caller holds the lock.
func (t *slotTable) grant(use *slotUse) {
	if i := slices.Index(t.queued, use); i >= 0 {
		t.queued = slices.Delete(t.queued, i, i+1)
		close(use.granted)
		use.granted = nil
		t.grantedAt = time.Now()
	}
}
