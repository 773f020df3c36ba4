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
	holds := slices.SortedFunc(slices.Values(v.Holds), func(a, b history.Hold) int { return cmp.Compare(a.Token, b.Token) })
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
