package check

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkLockOrder compares each waiter that was in a leader's queue with those that began later, and got
// the lock from that leader. One of the two must want a lock: a slot is kept for a waiter that is between
// two calls, and a later waiter may get another slot meanwhile.
func checkLockOrder(v *view) (violations []Violation, checked, undecided string) {
	pairs, mixed := 0, 0
	for _, first := range v.Waits {
		if first.QueuedNs == 0 || first.Term == 0 {
			continue
		}
		served := first.Token > 0 && !first.Lapsed
		for _, later := range v.Waits {
			if later.Process != first.Process || later.Term != first.Term || later.Token == 0 || later.BeganNs <= first.QueuedNs {
				continue
			}
			if first.Slots > 0 && later.Slots > 0 {
				continue
			}
			overtaken := later.GrantedNs < first.SteadyNs || served && later.Token < first.Token
			if overtaken || served && later.BeganNs < first.GrantedNs {
				pairs++
				if first.Slots != later.Slots {
					mixed++
				}
			}
			if overtaken {
				violation := violated(WaitersKeepOrder, "in term %d, %s got %s (fencing token %d) ahead of %s, which had got place %d in the queue %.0f ms before the former began",
					first.Term, later.Worker, later.Process, later.Token, first.Worker, first.Place, ms(later.BeganNs-first.QueuedNs))
				violation.AtNs = later.GrantedNs
				violations = append(violations, violation)
			}
		}
	}
	if v.options.Locks && mixed == 0 {
		undecided = "the waiters for a lock and for a slot never met in one queue; try a longer --time"
	}
	return violations, fmt.Sprintf("%d pairs of waiters in one queue, %d of them for a lock and a slot", pairs, mixed), undecided
}

// checkSlots counts the trusted handles of the mixed name whenever it gets a holder, and compares that with
// the bound of each. [checkTrust] checks the lock and each slot on its own.
func checkSlots(v *view) (violations []Violation, checked, undecided string) {
	holds := slices.DeleteFunc(v.holdsByToken(), func(h history.Hold) bool { return h.Use != history.Mixed })
	turns, shared := make(map[uint32]int), 0
	for _, h := range holds {
		turns[h.Slots]++
		// The holders' numbers of slots are sorted, so the first has the lowest bound.
		var holders []uint32
		for _, other := range holds {
			if other.BeganNs <= h.BeganNs && h.BeganNs <= other.HeldNs {
				holders = append(holders, other.Slots)
			}
		}
		slices.Sort(holders)
		if len(holders) > 1 && holders[0] != holders[len(holders)-1] {
			shared++
		}
		exceeded := len(holders) > 1 && len(holders) > int(holders[0])
		if exceeded || !isOwnSlot(h) {
			violation := violated(SlotsLimitHolders, "%s asked for %d slots and got %s as slot %d (fencing token %d); the holders then had asked for %v slots, where 0 is the lock",
				h.Worker, h.Slots, h.Process, h.Slot, h.Token, holders)
			violation.AtNs = h.BeganNs
			violations = append(violations, violation)
		}
	}
	switch {
	case !v.options.Locks:
	case len(turns) < len(history.MixedSlots):
		undecided = fmt.Sprintf("of the numbers of slots %v, only %v had a turn; try a longer --time", history.MixedSlots, slices.Sorted(maps.Keys(turns)))
	case shared == 0:
		undecided = "holders with different numbers of slots never shared the name; try a longer --time"
	}
	return violations, fmt.Sprintf("%d grants of one name, %d of them as a lock, and %d beside a holder with another number of slots", len(holds), turns[0], shared), undecided
}

// isOwnSlot reports whether a holder got a process that its call allows, and has learned which.
func isOwnSlot(h history.Hold) bool {
	slot := slices.Index(rules.LockIDs(history.MixedName, h.Slots), h.Process)
	return slot >= 0 && (h.Slots == 0 || slot == h.Slot)
}

// checkDeletedLocks compares the fencing tokens of a temporary lock before and after its deletion.
func checkDeletedLocks(v *view) (violations []Violation, checked, _ string) {
	grants := 0
	for _, h := range v.Holds {
		before := v.TokenBeforeDeletion(h)
		if before == 0 {
			continue
		}
		grants++
		if h.Token <= before {
			violation := violated(TokensOutliveLocks, "%s got fencing token %d for %s, which had %d before its deletion", h.Worker, h.Token, h.Process, before)
			violation.AtNs = h.BeganNs
			violations = append(violations, violation)
		}
	}
	return violations, fmt.Sprintf("%d grants of a temporary lock after its deletion", grants), ""
}
