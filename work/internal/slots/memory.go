package slots

import (
	"slices"
	"sync/atomic"
	"time"
)

// This file bounds the memory of the jobs that a worker holds outside of its slots, and keeps attempts
// that wait for the value store from taking all slots. ADR 0037.

const (
	// maxUnslottedBytes limits the inputs of prefetched jobs, and the attempts that have freed their slots.
	maxUnslottedBytes = 32 << 20
	// PartialPollMs is how long a claim waits if it leaves out kinds, whose stall may end at any time.
	PartialPollMs = 1000
)

// slotMemory is a part of Table, whose lock guards it.
type slotMemory struct {
	unslottedBytes int
	// overflow counts the attempts that have lent their slots beyond maxUnslottedBytes. It is at most the
	// concurrency, since all slots may have got a kind before its first upload failed.
	overflow int
	// stalled counts, by kind, the transfers that wait for the value store and cannot yield.
	stalled map[string]int
	// queued has the attempts that count as running, but wait for a slot because of a loan.
	queued []*Use
	// grantedAt is when one of them last stopped waiting.
	grantedAt time.Time
}

// Use is an attempt's entry in the Table, whose lock guards it.
type Use struct {
	Began time.Duration
	// Repeatable means that the job could run again after a crash.
	Repeatable bool
	// freed means that it has no slot, and lent that it may take one back.
	freed, lent bool
	// HasLent spares the attempts that have never lent their slots the table's lock.
	HasLent atomic.Bool
	// granted is nil unless it is queued.
	granted chan struct{}
	// bytes and overflow are its shares of the table's counts.
	bytes, overflow int
}

// HoldResult frees the slot of an attempt that has only its result to store, if its bytes fit.
func (t *Table) HoldResult(use *Use, bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !use.freed && t.charge(use, bytes) {
		t.freeSlot(use)
	}
}

// charge adds an attempt to the budget, and reports whether it fits. The caller holds the lock.
func (t *Table) charge(use *Use, bytes int) bool {
	// A crash must not cost hundreds of jobs that cannot run again.
	if !use.Repeatable || t.unslottedBytes+bytes > maxUnslottedBytes {
		return false
	}
	use.bytes = bytes
	t.unslottedBytes += bytes
	return true
}

// refund removes an attempt from the budget and the overflow. The caller holds the lock.
func (t *Table) refund(use *Use) {
	t.unslottedBytes -= use.bytes
	t.overflow -= use.overflow
	use.bytes, use.overflow = 0, 0
}

// AddStalled changes the number of a kind's stalled transfers.
func (t *Table) AddStalled(kind string, change int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stalled == nil {
		t.stalled = make(map[string]int)
	}
	t.stalled[kind] += change
}

// Claimable leaves out the kinds with stalled transfers once the budget is used up, unless no kind would be
// left. A kind that waits for room stays, because the parent that would finish a tree has that kind too.
func (t *Table) Claimable(kinds []string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.overflow == 0 {
		return kinds
	}
	others := slices.DeleteFunc(slices.Clone(kinds), func(kind string) bool { return t.stalled[kind] > 0 })
	if len(others) == 0 {
		return kinds
	}
	return others
}
