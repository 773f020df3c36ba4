package check

import (
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// BrokenBy returns the guarantee that is violated by a fault that Holdfast itself caused, such as
// an unexpected node exit. found is false for injected faults.
func BrokenBy(fault string) (broken Sentence, found bool) {
	broken, found = map[string]Sentence{
		history.NodeExit:       NodesStay,
		history.Intrusion:      IntrudersStayOut,
		history.OldCopy:        OldCopiesEnd,
		history.StrandedClient: ClientsFollow,
		history.LostLease:      HoldersKeepLeases,
	}[fault]
	return broken, found
}

// checkRecovery checks the harness's own observations: the cluster recovered from every fault, no
// node exited unexpectedly, and all replicas are identical at the end.
func checkRecovery(v *view) (violations []Violation, checked, _ string) {
	phases := make(map[int]history.Fault)
	for _, f := range v.Faults {
		phases[f.Number] = f
		if sentence, found := BrokenBy(f.Name); found && f.Phase == history.Begin {
			violations = append(violations, Violation{Sentence: sentence, Detail: f.Detail, AtNs: f.AtNs})
		}
	}
	for _, f := range phases {
		if f.Phase == history.End {
			violations = append(violations, Violation{Sentence: LeaderReturns, AtNs: f.AtNs,
				Detail: fmt.Sprintf("the cluster did not recover after fault %d, %s (%s)", f.Number, f.Name, f.Detail)})
		}
	}
	checked = fmt.Sprintf("%d faults", len(phases))
	if !v.options.Complete {
		return violations, checked, ""
	}
	if v.State == nil {
		return append(violations, violated(ReplicasAgree, "the replicas could not be compared")), checked, ""
	}
	hashes, texts := make(map[string]bool), []string{}
	for _, member := range v.State.Members {
		hashes[member.Hash] = true
		texts = append(texts, fmt.Sprintf("%s: %s%s", member.ID, member.Hash, member.Error))
	}
	if !v.State.Agree || len(hashes) != 1 || hashes[""] || (v.options.Nodes > 0 && len(v.State.Members) != v.options.Nodes) {
		violations = append(violations, violated(ReplicasAgree, "at log index %d: %s", v.State.Index, strings.Join(texts, ", ")))
	}
	return violations, checked + fmt.Sprintf(", %d replicas", len(v.State.Members)), ""
}
