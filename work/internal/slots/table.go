// Package slots decides how many jobs a worker claims, and when each gets a slot. See spec 7.2 and
// ADR 0037.
package slots

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// prefetchHorizon is how much work a worker prefetches, by the time that its handlers take. It
	// covers a few commits on a slow disk.
	prefetchHorizon = 20 * time.Millisecond
	// MaxPrefetchWait is how long a prefetched job may wait for a slot before it is released.
	MaxPrefetchWait = 100 * time.Millisecond
	maxPrefetched   = 2 * registry.MaxClaims
	// maxExtraLeases limits the leases beyond the worker's concurrency: those of prefetched jobs, and
	// those of jobs whose results are being stored.
	maxExtraLeases = 4 * registry.MaxClaims
	// MaxClaimsInFlight lets one response travel while the jobs of another are being started.
	MaxClaimsInFlight = 3
	// maxSlots stands for an unlimited concurrency, so that no arithmetic overflows.
	maxSlots = 1 << 30
)

// Job is a claimed job. Sent and Answered are the times of its claim, on the worker's clock.
type Job struct {
	*registry.ClaimedProcess
	Sent, Answered time.Duration
	// Arrived is the same moment as Answered, on the clock of the Table.
	Arrived    time.Duration
	InputBytes int
}

// Plan is the size of one claim. Slots jobs can start at once, and Prefetch more may wait.
type Plan struct {
	Slots, Prefetch int
	// Polls means that the claim waits for work. It then prefetches nothing, so that an idle worker
	// takes no job that another idle worker could start.
	Polls bool
}

// Table accounts for the handler slots and the leases of a running worker.
type Table struct {
	concurrency int
	// maxHung is how many hung handlers may give up their slots.
	maxHung int
	// Prefetches allows prefetching, and freeing a slot before its job's result is stored.
	Prefetches bool
	Clock      func() time.Duration
	// Ctx is canceled when the worker begins to shut down.
	Ctx context.Context
	// Start runs a job in a slot, and Release returns jobs that never got one. Neither may block.
	Start   func(Job)
	Release func([]Job)
	// Go lets an attempt start a goroutine that the shutdown waits for.
	Go func(func())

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
	prefetched []Job
	expiry     *time.Timer
	// pausedUntil suspends prefetching.
	pausedUntil time.Duration
	// meanRun is the moving average of the handlers' durations, or 0 before the first.
	meanRun time.Duration
	slotMemory
}

// NewTable returns a table whose caller has yet to set Start and Release. It has its own clock, because the
// worker's keeps running during a system suspend, which only leases need, and costs a system call.
func NewTable(ctx context.Context, concurrency, maxHung int) *Table {
	t := &Table{concurrency: min(concurrency, maxSlots), maxHung: maxHung, Ctx: ctx}
	t.changed.L = &t.mu
	began := time.Now()
	t.Clock = func() time.Duration { return time.Since(began) }
	return t
}

// Pollers is how many claims may wait for work at a time.
func (t *Table) Pollers() int {
	return min(MaxClaimsInFlight, max(1, t.concurrency/registry.MaxClaims))
}

// window is how many jobs may wait for a slot.
func (t *Table) window() int {
	if !t.Prefetches || t.meanRun == 0 || t.unslottedBytes >= maxUnslottedBytes || t.overflow > 0 {
		return 0
	}
	return int(min(maxPrefetched, time.Duration(t.concurrency)*prefetchHorizon/t.meanRun))
}

// NextClaim waits until there is a reason to claim jobs, and reserves room for them. It returns false
// once the worker is shutting down.
func (t *Table) NextClaim() (Plan, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ; t.Ctx.Err() == nil; t.changed.Wait() {
		if plan := t.plan(); plan.Slots+plan.Prefetch > 0 {
			t.count(plan, 1)
			if t.claims < MaxClaimsInFlight {
				t.wakeClaimer()
			}
			return plan, true
		}
	}
	return Plan{}, false
}

// plan returns the claim that is due now, which is empty if there is none.
func (t *Table) plan() (plan Plan) {
	room := min(registry.MaxClaims, maxExtraLeases-(t.leases-t.concurrency))
	plan.Slots = max(0, min(room, t.concurrency-t.running-t.reserved))
	// A poll can reserve its slots for a minute, so it must not overlap with jobs that need one.
	switch window := t.window(); {
	case window > 0 && t.backlog && t.polls == 0 && t.Clock() >= t.pausedUntil:
		plan.Prefetch = max(0, min(room-plan.Slots, window-len(t.prefetched)-t.requested))
		if t.claims >= t.Pollers() && plan.Slots+plan.Prefetch < registry.MaxClaims/2 {
			return Plan{} // a small claim costs as much as a large one
		}
	case t.requested > 0 || t.claims >= t.Pollers():
		return Plan{}
	default:
		plan.Polls = true
	}
	return plan
}

// count adds a claim to those in flight, or with sign -1 removes it.
func (t *Table) count(plan Plan, sign int) {
	t.claims += sign
	t.reserved += sign * plan.Slots
	t.requested += sign * plan.Prefetch
	t.leases += sign * (plan.Slots + plan.Prefetch)
	if plan.Polls {
		t.polls += sign
	}
}

func (t *Table) wakeClaimer() {
	if plan := t.plan(); plan.Slots+plan.Prefetch > 0 {
		t.changed.Signal()
	}
}

// Claimed starts or queues the jobs of a claim.
func (t *Table) Claimed(plan Plan, jobs []Job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.count(plan, -1)
	t.leases += len(jobs)
	t.backlog = len(jobs) == plan.Slots+plan.Prefetch
	atOnce := min(len(jobs), plan.Slots)
	if plan.Prefetch > 0 && len(jobs) == atOnce { // the queue is empty, or its jobs cannot be prefetched
		t.pausedUntil = t.Clock() + MaxPrefetchWait
	}
	for _, job := range jobs[:atOnce] {
		t.running++
		t.Start(job)
	}
	for _, job := range jobs[atOnce:] {
		t.unslottedBytes += job.InputBytes
	}
	t.prefetched = append(t.prefetched, jobs[atOnce:]...)
	t.advance()
	t.setExpiry()
}

// advance releases the prefetched jobs that are overdue, gives free slots to the queued attempts and
// then to the other prefetched jobs, and wakes a claimer if there is room for more.
func (t *Table) advance() {
	for len(t.queued) > 0 && t.running-len(t.queued) < t.concurrency {
		t.grant(t.queued[0])
	}
	if len(t.prefetched) > 0 {
		// After a stall, they would probably take the remaining slots and stall too.
		overdue, now, all := 0, t.Clock(), t.Ctx.Err() != nil || t.overflow > 0
		for overdue < len(t.prefetched) && (all || now-t.prefetched[overdue].Arrived >= MaxPrefetchWait) {
			t.unslottedBytes -= t.prefetched[overdue].InputBytes
			overdue++
		}
		if overdue > 0 {
			t.Release(t.prefetched[:overdue:overdue])
			t.prefetched, t.leases = t.prefetched[overdue:], t.leases-overdue
			// The handlers that hold the slots are slower than the average says.
			t.meanRun = max(t.meanRun, time.Duration(t.concurrency)*MaxPrefetchWait)
		}
	}
	for ; len(t.prefetched) > 0 && t.running+t.reserved < t.concurrency; t.prefetched = t.prefetched[1:] {
		t.running++
		t.unslottedBytes -= t.prefetched[0].InputBytes
		t.Start(t.prefetched[0])
	}
	t.wakeClaimer()
}

func (t *Table) setExpiry() {
	if t.expiry != nil || len(t.prefetched) == 0 {
		return
	}
	t.expiry = time.AfterFunc(t.prefetched[0].Arrived+MaxPrefetchWait-t.Clock(), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.expiry = nil
		t.advance()
		t.setExpiry()
	})
}

// freeSlot frees the slot of an attempt. The caller holds the lock.
func (t *Table) freeSlot(use *Use) {
	used := t.Clock() - use.Began
	t.grant(use)
	use.freed = true
	t.running--
	if t.meanRun == 0 {
		t.meanRun = used
	}
	t.meanRun = max(1, t.meanRun+(used-t.meanRun)/16)
	t.advance()
}

// FreeLease counts an attempt as over.
func (t *Table) FreeLease(use *Use) {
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

// AddHung changes the number of hung handlers, and reports whether that has freed a slot.
func (t *Table) AddHung(change int) (hung int, freed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	gained := min(t.hung+change, t.maxHung) - min(t.hung, t.maxHung)
	t.hung += change
	t.running -= gained
	t.leases -= gained
	t.advance()
	return t.hung, gained > 0
}

func (t *Table) HasFreeSlot() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.running < t.concurrency && len(t.prefetched) == 0
}

// Close wakes the claimers and releases the prefetched jobs, once Ctx has been canceled.
func (t *Table) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.expiry != nil {
		t.expiry.Stop()
	}
	t.advance()
	t.changed.Broadcast()
}
