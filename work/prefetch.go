package work

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides how many jobs a worker claims, and when each gets a slot. See spec 7.2 and ADR
// 0037.

const (
	// prefetchHorizon is how much work a worker prefetches, by the time that its handlers take. It
	// covers a few commits on a slow disk.
	prefetchHorizon = 20 * time.Millisecond
	// maxPrefetchWait is how long a prefetched job may wait for a slot before it is released.
	maxPrefetchWait = 100 * time.Millisecond
	maxPrefetched   = 2 * registry.MaxClaims
	// maxExtraLeases limits the leases beyond the worker's concurrency: those of prefetched jobs, and
	// those of jobs whose results are being stored.
	maxExtraLeases = 4 * registry.MaxClaims
	// maxClaimsInFlight lets one response travel while the jobs of another are being started.
	maxClaimsInFlight = 3
	// maxSlots stands for an unlimited concurrency, so that no arithmetic overflows.
	maxSlots = 1 << 30
)

// heldJob is a claimed job. sent and answered are the times of its claim, on the worker's clock.
type heldJob struct {
	*registry.ClaimedProcess
	sent, answered time.Duration
	// arrived is the same moment as answered, on the clock of the slotTable.
	arrived    time.Duration
	inputBytes int
}

// claimPlan is the size of one claim. slots jobs can start at once, and prefetch more may wait.
type claimPlan struct {
	slots, prefetch int
	// polls means that the claim waits for work. It then prefetches nothing, so that an idle worker
	// takes no job that another idle worker could start.
	polls bool
}

// slotTable accounts for the handler slots and the leases of a running worker.
type slotTable struct {
	concurrency int
	// maxHung is how many hung handlers may give up their slots.
	maxHung int
	// prefetches allows prefetching, and freeing a slot before its job's result is stored.
	prefetches bool
	clock      func() time.Duration
	// ctx is canceled when the worker begins to shut down.
	ctx context.Context
	// start runs a job in a slot, and release returns jobs that never got one. Neither may block.
	start   func(heldJob)
	release func([]heldJob)

	mu      sync.Mutex
	changed sync.Cond
	// running counts the slots in use, and reserved those that claims in flight may fill.
	running, reserved int
	// hung counts the hung handlers. Up to maxHung of them are left out of running and leases.
	hung int
	// leases counts the jobs held, and those that claims in flight may add.
	leases int
	// claims counts the claims in flight, polls the waiting ones among them, and requested the jobs
	// that they may prefetch.
	claims, polls, requested int
	// backlog means that the last claim got all the jobs that it asked for.
	backlog bool
	// prefetched has the jobs that wait for a slot, oldest first. expiry fires for the first one.
	prefetched []heldJob
	expiry     *time.Timer
	// pausedUntil suspends prefetching.
	pausedUntil time.Duration
	// meanRun is the moving average of the handlers' durations, or 0 before the first.
	meanRun time.Duration
	slotMemory
}

// newStopwatch returns the clock of a slotTable. The worker's own clock keeps running during a system
// suspend, which only leases need, and costs a system call.
func newStopwatch() func() time.Duration {
	began := time.Now()
	return func() time.Duration { return time.Since(began) }
}

// pollers is how many claims may wait for work at a time.
func (t *slotTable) pollers() int {
	return min(maxClaimsInFlight, max(1, t.concurrency/registry.MaxClaims))
}

// window is how many jobs may wait for a slot.
func (t *slotTable) window() int {
	if !t.prefetches || t.meanRun == 0 || t.unslottedBytes >= maxUnslottedBytes || t.overflow > 0 {
		return 0
	}
	return int(min(maxPrefetched, time.Duration(t.concurrency)*prefetchHorizon/t.meanRun))
}

// nextClaim waits until there is a reason to claim jobs, and reserves room for them. It returns false
// once the worker is shutting down.
func (t *slotTable) nextClaim() (claimPlan, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ; t.ctx.Err() == nil; t.changed.Wait() {
		if plan := t.plan(); plan.slots+plan.prefetch > 0 {
			t.count(plan, 1)
			if t.claims < maxClaimsInFlight {
				t.wakeClaimer()
			}
			return plan, true
		}
	}
	return claimPlan{}, false
}

// plan returns the claim that is due now, which is empty if there is none.
func (t *slotTable) plan() (plan claimPlan) {
	room := min(registry.MaxClaims, maxExtraLeases-(t.leases-t.concurrency))
	plan.slots = max(0, min(room, t.concurrency-t.running-t.reserved))
	// A poll can reserve its slots for a minute, so it must not overlap with jobs that need one.
	switch window := t.window(); {
	case window > 0 && t.backlog && t.polls == 0 && t.clock() >= t.pausedUntil:
		plan.prefetch = max(0, min(room-plan.slots, window-len(t.prefetched)-t.requested))
		if t.claims >= t.pollers() && plan.slots+plan.prefetch < registry.MaxClaims/2 {
			return claimPlan{} // a small claim costs as much as a large one
		}
	case t.requested > 0 || t.claims >= t.pollers():
		return claimPlan{}
	default:
		plan.polls = true
	}
	return plan
}

// count adds a claim to those in flight, or with sign -1 removes it.
func (t *slotTable) count(plan claimPlan, sign int) {
	t.claims += sign
	t.reserved += sign * plan.slots
	t.requested += sign * plan.prefetch
	t.leases += sign * (plan.slots + plan.prefetch)
	if plan.polls {
		t.polls += sign
	}
}

func (t *slotTable) wakeClaimer() {
	if plan := t.plan(); plan.slots+plan.prefetch > 0 {
		t.changed.Signal()
	}
}

// claimed starts or queues the jobs of a claim. pause suspends prefetching for that long.
func (t *slotTable) claimed(plan claimPlan, jobs []heldJob, pause time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.count(plan, -1)
	t.leases += len(jobs)
	t.backlog = len(jobs) == plan.slots+plan.prefetch
	atOnce := min(len(jobs), plan.slots)
	if plan.prefetch > 0 && len(jobs) == atOnce { // the queue is empty, or its jobs cannot be prefetched
		t.pausedUntil = max(t.pausedUntil, t.clock()+max(pause, maxPrefetchWait))
	}
	for _, job := range jobs[:atOnce] {
		t.running++
		t.start(job)
	}
	for _, job := range jobs[atOnce:] {
		t.unslottedBytes += job.inputBytes
	}
	t.prefetched = append(t.prefetched, jobs[atOnce:]...)
	t.advance()
	t.setExpiry()
}

// advance releases the prefetched jobs that are overdue, gives free slots to the queued attempts and
// then to the other prefetched jobs, and wakes a claimer if there is room for more.
func (t *slotTable) advance() {
	for len(t.queued) > 0 && t.running-len(t.queued) < t.concurrency {
		t.grant(t.queued[0])
	}
	if len(t.prefetched) > 0 {
		// After a stall, they would probably take the remaining slots and stall too.
		overdue, now, all := 0, t.clock(), t.ctx.Err() != nil || t.overflow > 0
		for overdue < len(t.prefetched) && (all || now-t.prefetched[overdue].arrived >= maxPrefetchWait) {
			t.unslottedBytes -= t.prefetched[overdue].inputBytes
			overdue++
		}
		if overdue > 0 {
			t.release(t.prefetched[:overdue:overdue])
			t.prefetched, t.leases = t.prefetched[overdue:], t.leases-overdue
			// The handlers that hold the slots are slower than the average says.
			t.meanRun = max(t.meanRun, time.Duration(t.concurrency)*maxPrefetchWait)
		}
	}
	for ; len(t.prefetched) > 0 && t.running+t.reserved < t.concurrency; t.prefetched = t.prefetched[1:] {
		t.running++
		t.unslottedBytes -= t.prefetched[0].inputBytes
		t.start(t.prefetched[0])
	}
	t.wakeClaimer()
}

func (t *slotTable) setExpiry() {
	if t.expiry != nil || len(t.prefetched) == 0 {
		return
	}
	t.expiry = time.AfterFunc(t.prefetched[0].arrived+maxPrefetchWait-t.clock(), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.expiry = nil
		t.advance()
		t.setExpiry()
	})
}

// freeSlot frees the slot of an attempt. The caller holds the lock.
func (t *slotTable) freeSlot(use *slotUse) {
	used := t.clock() - use.began
	t.grant(use)
	use.freed = true
	t.running--
	if t.meanRun == 0 {
		t.meanRun = used
	}
	t.meanRun = max(1, t.meanRun+(used-t.meanRun)/16)
	t.advance()
}

// freeLease counts an attempt as over.
func (t *slotTable) freeLease(use *slotUse) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leases--
	t.refund(use)
	use.lent = false
	if !use.freed {
		t.freeSlot(use)
	}
	t.wakeClaimer()
}

// addHung changes the number of hung handlers, and reports whether that has freed a slot.
func (t *slotTable) addHung(change int) (hung int, freed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	gained := min(t.hung+change, t.maxHung) - min(t.hung, t.maxHung)
	t.hung += change
	t.running -= gained
	t.leases -= gained
	t.advance()
	return t.hung, gained > 0
}

func (t *slotTable) hasFreeSlot() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.running < t.concurrency && len(t.prefetched) == 0
}

// close wakes the claimers and releases the prefetched jobs, once ctx has been canceled.
func (t *slotTable) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.expiry != nil {
		t.expiry.Stop()
	}
	t.advance()
	t.changed.Broadcast()
}
