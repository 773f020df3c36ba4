package work

import (
	"time"

	"github.com/holdfast-registry/holdfast/work/internal/slots"
)

// An attempt that waits for room or for the value store, and cannot yield, keeps its lease and lends its
// slot to other jobs. It takes a slot back before its code continues. Spec 9.4 and ADR 0037.

// mayLend reports whether the worker's options allow a loan now.
func (r *attempt) mayLend() bool {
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
func (r *attempt) tryLend(blockedAt time.Time, outsideCalls int) {
	if time.Since(blockedAt) < yieldPatience || !r.mayLend() {
		return
	}
	bytes := max(slots.MinLenderBytes, r.heldBytes()+int(r.unstoredBytes.Load()))
	j := &r.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if p := r.handler; p != nil && p.busyFunctions() <= outsideCalls {
		r.slots.Lend(&r.slot, bytes+r.engine.activity().pendingBytes)
	}
}

// busyFunctions counts the plain handler and the step functions that are running, and are not in a call.
func (p *handlerRun) busyFunctions() (busy int) {
	if p.attempt.engine.activity().needsSlot && !p.finishing && !p.attempt.loadsInput.Load() {
		busy++
	}
	for s := range p.running {
		if s.calls == 0 {
			busy++
		}
	}
	return busy
}
