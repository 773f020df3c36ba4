package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// grantedToVersion returns the claimed jobs of the kind "mail", each with its handler version.
func (r *rig) grantedToVersion(version uint32, startedFirst bool) string {
	claim := claimFor(9, "mail")
	claim.Start, claim.StartedFirst = true, startedFirst
	if version > 0 {
		claim.HandlerVersions = []registry.HandlerVersion{{Kind: "mail", Version: version}}
	}
	var jobs []string
	for _, claim := range r.must(claim).Claims {
		jobs = append(jobs, fmt.Sprint(claim.Process.id, "@", claim.Process.handlerVersion()))
	}
	return strings.Join(jobs, " ")
}

func TestHandlerVersionOfAContinuedJobSurvivesASnapshot(t *testing.T) {
	for _, version := range []uint32{0, 2} {
		r := newLimitRig(t)
		r.submit("mail", "p")
		r.grantedToVersion(version, false)
		r.must(&ReleaseForRetry{ProcessID: "p", LeaseToken: "t"})
		r.continued(NextLife{ProcessID: "p"})
		want(t, "after a restore", r.replica().grantedToVersion(3, false), fmt.Sprint("p@", version))
	}
}

func TestHandlerVersionBlocksNoOtherJobWhenMemoryIsLow(t *testing.T) {
	r := newLimitRig(t)
	r.submit("mail", "strict")
	r.grantedToVersion(2, false)
	r.must(&ReleaseForRetry{ProcessID: "strict", LeaseToken: "t"})
	r.submit("mail", "fresh")
	want(t, "an older worker", r.grantedToVersion(1, true), "fresh@1")
	want(t, "a newer worker", r.grantedToVersion(2, true), "strict@2")
}
