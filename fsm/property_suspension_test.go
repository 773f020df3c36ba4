package fsm_test

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

var suspensionGenerators = []generator{
	{"spawn", 4, (*harness).spawnCall},
	{"claim next", 8, (*harness).claimNextCall},
	{"park", 6, (*harness).parkCall},
	{"report on a suspension", 4, (*harness).suspensionCall},
	{"release for retry", 6, (*harness).retryCall},
	{"update", 3, (*harness).policyCall},
	{"cancel", 2, (*harness).cancelCall},
	{"upkeep", 2, (*harness).upkeepCall},
	{"anything", 3, (*harness).anyCall},
}

func (r *reach) countSuspensions(before, after *model.State) {
	provisional := func(p *model.Process) bool { return p.Runs.Parked != nil && p.Runs.Parked.Provisional }
	for id, old := range before.Processes {
		p := after.Processes[id]
		if p == nil {
			continue
		}
		woken := old.Runs.LateCall == nil && p.Runs.LateCall != nil
		failed := p.Runs.LastFailure != nil && len(p.Runs.PastLeases) > len(old.Runs.PastLeases) && p.Runs.Failures == 0
		r.seenIf("a confirmation", provisional(old) && p.Runs.Parked != nil && !provisional(p))
		r.seenIf("a late call", woken && p.Runs.LateCall.Path != "")
		r.seenIf("a fallback wake", woken && p.Runs.LateCall.Path == "")
		r.seenIf("a failure that uses no attempt", failed && p.CleanupEndMs == 0)
	}
}

// TestSuspensionsAgreeWithTheModel suspends, wakes and fails jobs far more often than the other
// properties do.
func TestSuspensionsAgreeWithTheModel(t *testing.T) {
	slowtest.Mark(t)
	seen := newReach()
	wanted := map[string][]string{"a": {"confirmation", "late call", "fallback wake", "failure that uses no attempt"}}
	seen.check(t, wanted, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.generators, h.weighted = suspensionGenerators, weighted(suspensionGenerators)
		actions := h.treeActions([]int{4, 1, 8}, h.checkTrees, seen.countSuspensions)
		actions["time passes"] = func(t *rapid.T) {
			before := h.model.Clone()
			for range pick(t, []int{15, 14, 1}, "ticks") {
				h.stamp += 2000
				h.run(t, &fsm.Tick{})
			}
			seen.countSuspensions(before, h.model)
		}
		t.Repeat(actions)
		h.check(t)
	})
}
