package check

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkLockOrder compares each waiter that was in a leader's queue with those that began later, and got
// the lock from that leader.
func checkLockOrder(v *view) (violations []Violation, checked, undecided string) {
	pairs := 0
	for _, first := range v.Waits {
		if first.QueuedNs == 0 || first.Term == 0 {
			continue
		}
		served := first.Token > 0 && !first.Lapsed
		for _, later := range v.Waits {
			if later.Process != first.Process || later.Term != first.Term || later.Token == 0 || later.BeganNs <= first.QueuedNs {
				continue
			}
			overtaken := later.GrantedNs < first.SteadyNs || served && later.Token < first.Token
			if overtaken || served && later.BeganNs < first.GrantedNs {
				pairs++
			}
			if overtaken {
				violation := violated(WaitersKeepOrder, "in term %d, %s got %s (fencing token %d) ahead of %s, which had got place %d in the queue %.0f ms before the former began",
					first.Term, later.Worker, later.Process, later.Token, first.Worker, first.Place, ms(later.BeganNs-first.QueuedNs))
				violation.AtNs = later.GrantedNs
				violations = append(violations, violation)
			}
		}
	}
	if v.options.Locks && pairs == 0 {
		undecided = "no waiter arrived while another was in the queue; try a longer --time"
	}
	return violations, fmt.Sprintf("%d pairs of waiters in one queue", pairs), undecided
}

// checkSlots counts the trusted handles of the semaphore whenever it gets a holder. [checkTrust] checks
// each slot on its own.
func checkSlots(v *view) (violations []Violation, checked, undecided string) {
	holds := slices.DeleteFunc(v.holdsByToken(), func(h history.Hold) bool { return h.Use != history.InSlot })
	ids := rules.LockIDs(history.Semaphore, history.SemaphoreSlots)
	full := 0
	for _, h := range holds {
		holders := 0
		for _, other := range holds {
			if other.BeganNs <= h.BeganNs && h.BeganNs <= other.HeldNs {
				holders++
			}
		}
		if holders == len(ids) {
			full++
		}
		if holders > len(ids) || slices.Index(ids, h.Process) != h.Slot {
			violation := violated(SlotsLimitHolders, "%s got %s as slot %d (fencing token %d), and the semaphore of %d slots then had %d holders",
				h.Worker, h.Process, h.Slot, h.Token, len(ids), holders)
			violation.AtNs = h.BeganNs
			violations = append(violations, violation)
		}
	}
	if v.options.Locks && full == 0 {
		undecided = "the semaphore was never full; try a longer --time"
	}
	return violations, fmt.Sprintf("%d grants of a slot, %d of which filled the semaphore", len(holds), full), undecided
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
