package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkTrust checks client-side lease handles in real time: a holder must stop trusting its lease
// before the next holder starts. [checkHolders] checks the cluster's side, in lease time.
func checkTrust(v *view) (violations []Violation, checked, _ string) {
	holds := v.holdsByToken()
	// longest has, for each process, the earlier lease that was trusted until the latest time.
	longest := make(map[string]history.Hold)
	for _, h := range holds {
		before, known := longest[h.Process]
		if known && h.BeganNs <= before.HeldNs {
			violation := violated(TrustEndsFirst, "%s trusted its lease of %s (fencing token %d) %.0f ms after %s had acquired the lease (fencing token %d)",
				before.Worker, h.Process, before.Token, ms(before.HeldNs-h.BeganNs), h.Worker, h.Token)
			violation.AtNs = h.BeganNs
			violations = append(violations, violation)
		}
		if h.HeldNs > before.HeldNs {
			longest[h.Process] = h
		}
	}
	return violations, fmt.Sprintf("%d lease handles", len(holds)), ""
}

// checkCounter checks the acknowledged increments of the locks workload. It uses no clock. An
// increment with an unknown outcome is fenced, so it can only precede the next holder's read.
func checkCounter(v *view) (violations []Violation, checked, undecided string) {
	if !v.options.Locks {
		return nil, "nothing: this workload has no counter", ""
	}
	var last history.Hold
	increments := 0
	for _, h := range v.holdsByToken() {
		if h.Wrote == 0 {
			continue
		}
		if h.Wrote != h.Read+1 || h.Read < last.Wrote {
			violation := violated(NoLostUpdate, "%s read %d and its increment gave %d (fencing token %d); the previous increment gave %d (fencing token %d)",
				h.Worker, h.Read, h.Wrote, h.Token, last.Wrote, last.Token)
			violation.AtNs = h.LookedNs
			violations = append(violations, violation)
		}
		last = h
		increments++
	}
	if increments == 0 {
		undecided = "no increment was acknowledged; try a longer --time"
	}
	return violations, fmt.Sprintf("%d increments under a lock", increments), undecided
}

func (v *view) holdsByToken() []history.Hold {
	return slices.SortedFunc(slices.Values(v.Holds), func(a, b history.Hold) int {
		return cmp.Or(cmp.Compare(a.Token, b.Token), cmp.Compare(a.BeganNs, b.BeganNs))
	})
}
