package work

import (
	"slices"
	"time"
)

// This file bounds the memory of the jobs that a worker holds outside of its slots, and keeps attempts
// that wait for the value store from taking all slots. ADR 0037.

const (
	// maxUnslottedBytes limits the inputs of prefetched jobs, and the attempts that have freed their slots.
	maxUnslottedBytes = 32 << 20
	// partialPollMs is how long a claim waits if it leaves out kinds, whose stall may end at any time.
	partialPollMs = 1000
)

// slotMemory is a part of slotTable, whose lock guards it.
type slotMemory struct {
	unslottedBytes int
	// overflow counts the stalled results that have freed their slots beyond maxUnslottedBytes.
	overflow int
	// stalled has the attempts that began to wait for the value store in a slot, with the number of their
	// transfers that do.
	stalled map[*slotUse]int
}

// slotUse is an attempt's entry in the slotTable, whose lock guards it.
type slotUse struct {
	kind  string
	began time.Duration
	// mayFree means that only the result is left to store, which needs no slot.
	mayFree, freed bool
	// bytes and overflow are its shares of the table's counts.
	bytes, overflow int
}

// heldBytes estimates the memory of an attempt whose handler has returned, apart from its result.
func (r *Run) heldBytes() int {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	return len(r.process.Input.Metadata) + r.journal.bytes
}

// holdResult frees the slot of an attempt that has only its result to store, if its bytes fit.
func (t *slotTable) holdResult(use *slotUse, bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	use.mayFree = true
	if t.unslottedBytes+bytes <= maxUnslottedBytes {
		use.bytes = bytes
		t.unslottedBytes += bytes
		t.freeSlot(use)
	}
}

// beginStall notes that a transfer waits for the value store. If it returns true, endStall must follow.
func (t *slotTable) beginStall(use *slotUse) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if use.freed {
		return false
	}
	if t.stalled == nil {
		t.stalled = make(map[*slotUse]int)
	}
	t.stalled[use]++
	// All slots may have got this kind before its first upload failed.
	if use.mayFree && t.overflow < t.concurrency {
		use.overflow = 1
		t.overflow++
		t.freeSlot(use)
	}
	return true
}

func (t *slotTable) endStall(use *slotUse) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stalled[use]--
	if t.stalled[use] == 0 {
		delete(t.stalled, use)
	}
}

// claimable leaves out the kinds of the stalled attempts once those number half of the slots, unless no
// kind would be left to use the other half.
func (t *slotTable) claimable(kinds []string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if 2*len(t.stalled) < t.concurrency {
		return kinds
	}
	others := slices.Clone(kinds)
	for use := range t.stalled {
		others = slices.DeleteFunc(others, func(kind string) bool { return kind == use.kind })
	}
	if len(others) == 0 {
		return kinds
	}
	return others
}
