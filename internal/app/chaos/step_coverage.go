package chaos

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// maxStepsListed limits the steps that are named for one kind. A loop can create thousands.
const maxStepsListed = 20

// uninterruptedSteps names the steps that no fault forced to run again. The run does not show
// whether they are idempotent.
func uninterruptedSteps(rounds []*history) (found []Finding) {
	interrupted := make(map[string]map[string]bool) // by kind and step name
	for _, h := range rounds {
		for _, attempts := range h.byJob {
			atRisk := make(map[place]bool)
			for _, a := range attempts {
				kind := cmp.Or(a.kind, noKind)
				if interrupted[kind] == nil {
					interrupted[kind] = make(map[string]bool)
				}
				for _, s := range a.steps {
					interrupted[kind][s.name] = interrupted[kind][s.name] || atRisk[s.place]
				}
				if h.struck(a) {
					for _, s := range a.steps {
						atRisk[s.place] = true
					}
				}
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(interrupted)) {
		var names []string
		for _, name := range slices.Sorted(maps.Keys(interrupted[kind])) {
			if !interrupted[kind][name] {
				names = append(names, fmt.Sprintf("%q", name))
			}
		}
		if len(names) > 0 {
			found = append(found, unknownNote(checkCoverage, fmt.Sprintf("handler %q", kind),
				"no fault interrupted %s: %s; increase --time", counted(len(names), "step"), first(maxStepsListed, names)))
		}
	}
	return found
}

// struck reports whether the attempt's worker or the cluster had a fault during the attempt.
func (h *history) struck(a *attempt) bool {
	return slices.ContainsFunc(h.faults, func(f *fault) bool {
		return (f.worker == nil || f.worker == a.worker) && h.held(a).overlap(f.span) > 0
	})
}
