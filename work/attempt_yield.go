package work

import (
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// An attempt that waits for room in the state or for the value store yields: it returns its job to the
// queue with a delay and without a failure. The jobs that would free the room may need its slot. Spec 9.4.

const (
	// yieldPatience is how long an attempt waits in its slot first, unless it is only probing.
	yieldPatience = time.Second
	// A job's delay grows by yieldDelayMs with each attempt, up to maxYieldDelayMs. Jitter subtracts up to half.
	yieldDelayMs    = 1000
	maxYieldDelayMs = 10_000
)

// vacateSlot yields, or else tries to lend the slot, and reports whether the attempt has yielded.
func (r *attempt) vacateSlot(blockedAt time.Time) bool {
	if r.tryYield(blockedAt) {
		return true
	}
	r.tryLend(blockedAt, 0)
	return false
}

// tryYield ends the attempt if that loses nothing, and reports whether it has yielded. The caller has
// been waiting since blockedAt, and does not hold the journal's lock.
func (r *attempt) tryYield(blockedAt time.Time) bool {
	j := &r.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	// Jobs that come back only to find the same obstacle would together keep all slots busy.
	probing := r.number > 1 && !r.transferred.Load()
	// The next chance may be a second away, and an attempt that times out counts as a failure.
	due := time.Since(blockedAt) >= yieldPatience || r.longestWait(0) < yieldPatience
	if p := r.handler; p != nil && (probing || due) && p.mayYield() {
		r.yielded.Store(true)
		p.cancel(p.halt(ErrWaiting))
	}
	return r.yielded.Load()
}

// keepsLease reports whether the attempt cannot yield now, however long it has waited.
func (r *attempt) keepsLease() bool {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	return !r.handler.mayYield()
}

// mayYield reports whether a replay would get to the same point without repeating any work.
func (p *handlerRun) mayYield() bool {
	code := p.attempt.engine.activity()
	// Children are registered in the background, while the handler may be working outside of any step.
	blocked := code.inCall || p.attempt.loadsInput.Load()
	holdsWork := p.pins > 0 || p.finishing || code.holdsWork
	return blocked && !holdsWork && p.stop == nil && !p.attempt.stopRequested() && p.attempt.checkSuspendable() == nil
}

// pin keeps the attempt from yielding until unpin, because it has something that the journal lacks.
func (p *handlerRun) pin()   { p.pins++ }
func (p *handlerRun) unpin() { p.pins-- }

// afterYield returns the last write of an attempt that has yielded.
func (r *attempt) afterYield() jobs.End {
	delayMs := min(max(r.number, 1)*yieldDelayMs, maxYieldDelayMs)
	return jobs.End{Retry: &registry.Retry{NotBefore: registry.Moment{AfterMs: delayMs - rand.N(delayMs/2)}}}
}
