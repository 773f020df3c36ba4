package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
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

// wantVersions compares the counts, each as "VERSION:UNFINISHED/UNSUCCESSFUL", also after a restore.
func (r *rig) wantVersions(when, expected string) {
	r.Helper()
	for _, m := range []*Machine{r.m, r.replica().m} {
		var got []string
		m.Read(func(v View) {
			for _, c := range v.HandlerVersionCounts(func(string) bool { return true }) {
				got = append(got, fmt.Sprintf("%d:%d/%d", c.Version, c.Unfinished, c.Unsuccessful))
			}
		})
		want(r, when, strings.Join(got, " "), expected)
	}
}

func TestHandlerVersionCounts_FollowAJob(t *testing.T) {
	for _, version := range []uint32{0, 2} {
		r := newLimitRig(t)
		r.submit("mail", "p")
		r.wantVersions("before a handler has begun", "")
		r.grantedToVersion(version, false)
		r.wantVersions("while it runs", fmt.Sprint(version, ":1/0"))
		r.must(&ReleaseForRetry{ProcessID: "p", LeaseToken: "t"})
		ended := r.must(completion("p", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled})).Process
		r.wantVersions("after a cancel", fmt.Sprint(version, ":0/1"))
		r.must(&ContinueProcesses{Lives: []NextLife{{ProcessID: "p", Revision: ended.revision}}})
		r.wantVersions("after a continue", fmt.Sprint(version, ":1/0"))
		r.continued(NextLife{ProcessID: "p", Restart: true})
		r.wantVersions("after a restart", "")
		r.grantedToVersion(3, false)
		r.must(completion("p", success(`1`)))
		r.wantVersions("after it has completed", "")
	}
}

// All rows of a job share one index of events, so the row before the first step finds that step in it.
func TestHandlerVersionCounts_FirstStepOfALongLog(t *testing.T) {
	r := newLimitRig(t)
	r.submit("mail", "p")
	for range maxUnindexed + 1 {
		r.must(note("p", `{}`, ""))
	}
	step := note("p", `{}`, "")
	step.EventType = rules.EventStep
	r.refused(r.do(batchOf(Command{Body: step}, Command{Body: note("none", `{}`, "")})), registry.CodeBatchRefused)
	r.wantVersions("after a rejected batch", "")
	r.must(step)
	r.wantVersions("after the step", "0:1/0")
}
