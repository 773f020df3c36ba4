package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// claimBy returns a claim for the kind "mail" by a worker with a workflow, or without a language with a
// plain handler.
func claimBy(language string, version uint32) *ClaimNextLease {
	claim := claimFor(1, "mail")
	claim.Start = true
	if language != "" {
		claim.Workflows = []registry.WorkflowHandler{{Kind: "mail", Language: language, Version: version}}
	} else if version > 0 {
		claim.HandlerVersions = []registry.HandlerVersion{{Kind: "mail", Version: version}}
	}
	return claim
}

// wantMark compares what a claim gets, as "ID LANGUAGE@VERSION", also after a restore.
func (r *rig) wantMark(claim *ClaimNextLease, expected string) (lease *registry.ProcessLease) {
	r.Helper()
	for _, each := range []*rig{r.replica(), r} {
		got := ""
		for _, c := range each.must(claim).Claims {
			got, lease = fmt.Sprint(c.Process.id, " ", c.Process.workflow(), "@", c.Process.handlerVersion()), c.Lease
		}
		want(r, "the claim", got, expected)
	}
	return lease
}

func TestWorkflowDispatch_MarkFollowsTheJob(t *testing.T) {
	r := newLimitRig(t)
	r.submit("mail", "p")
	r.wantMark(claimBy("python", 2), "p python@2")
	for range 2 {
		r.must(&ReleaseForRetry{ProcessID: "p", LeaseToken: "t"})
		r.wantMark(claimBy("", 1000), "")
		r.wantMark(claimBy("go", 2), "")
		r.wantMark(claimBy("python", 1), "")
		r.wantMark(claimBy("python", 3), "p python@2")
		r.must(&ReleaseForRetry{ProcessID: "p", LeaseToken: "t"})
		r.continued(NextLife{ProcessID: "p"})
	}
	r.continued(NextLife{ProcessID: "p", Restart: true})
	r.wantMark(claimBy("", 0), "p @0")
}

func TestWorkflowDispatch_JobsOfAnOlderFormatArePlain(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.submit("mail", "begun")
	r.submit("mail", "fresh")
	r.wantMark(claimBy("", 0), "begun @0")
	r.must(&ReleaseForRetry{ProcessID: "begun", LeaseToken: "t"})
	r.must(&RaiseFormat{Format: 5})
	r.wantMark(claimBy("python", 1), "fresh python@1")
	r.wantMark(claimBy("python", 1), "")
	both := claimBy("python", 1)
	both.Workflows[0].AlsoPlain = true
	r.wantMark(both, "begun @0")
}

func TestWorkflowDispatch_ContinueAsNewComparesOnlyVersionsOfOneSort(t *testing.T) {
	r := newLimitRig(t)
	r.submit("mail", "p")
	continueAsNew := func(lease *registry.ProcessLease) {
		r.done(r.fenced(&ContinueAsNew{ProcessID: "p", Input: registry.JSON(`2`)}, lease.Fence()))
	}
	continueAsNew(r.wantMark(claimBy("", 3), "p @3"))
	r.wantMark(claimBy("python", 1), "p python@1")
	r.must(&ReleaseForRetry{ProcessID: "p", LeaseToken: "t", Unstarted: true})
	r.wantMark(claimBy("", 2), "")
	continueAsNew(r.wantMark(claimBy("python", 2), "p python@2"))
	r.wantMark(claimBy("python", 1), "")
	r.replica().wantMark(claimBy("", 0), "p @0")

	// A continue fixes the version, which no plain handler may have.
	r.continued(NextLife{ProcessID: "p"})
	r.wantMark(claimBy("python", 2), "p python@2")
}
