package fsm_test

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

var crashGenerators = []generator{
	{"spawn", 6, (*harness).spawnCall},
	{"short claim", 8, (*harness).shortClaimCall},
	{"release for retry", 1, (*harness).retryCall},
	{"update", 1, (*harness).policyCall},
	{"cancel", 1, (*harness).cancelCall},
	{"anything", 3, (*harness).anyCall},
}

func (h *harness) shortClaimCall(t *rapid.T, _ string) *call {
	return claimNextCall(h.withHandlers(t, model.ClaimNext{Owner: pick(t, owners, "owner"), TTLMs: 1000, Limit: pick(t, []int{100, 1}, "limit")}))
}

func (r *reach) countSuspects(_, after *model.State) {
	for _, owner := range owners {
		claim := model.ClaimNext{Owner: owner, DerivesKeys: true}
		ready := len(after.ReadyFor(claim))
		claim.IsolateCrashes = true
		r.seenIf("a suspect that waits for another", len(after.ReadyFor(claim)) < ready)
	}
}

// TestCrashIsolationAgreesWithTheModel lets leases expire far more often than the other properties do.
func TestCrashIsolationAgreesWithTheModel(t *testing.T) {
	slowtest.Mark(t)
	seen := newReach()
	seen.check(t, map[string][]string{"a": {"suspect that waits for another"}}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.generators, h.weighted = crashGenerators, weighted(crashGenerators)
		actions := h.treeActions([]int{4, 1, 8}, h.checkTrees, seen.countSuspects)
		actions["the workers crash twice"] = func(t *rapid.T) {
			for range 2 {
				h.runTreeCalls(t, []*call{h.shortClaimCall(t, "")})
				h.stamp += 2000
				h.run(t, &fsm.Tick{})
			}
		}
		t.Repeat(actions)
		h.check(t)
	})
}
