package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func (r *rig) grantedStartedFirst(kinds ...string) string {
	var ready bool
	r.m.Read(func(v View) { ready = v.StartedFirst().AnyReady(kinds) })
	claim := claimFor(9, kinds...)
	claim.StartedFirst = true
	var ids []string
	for _, claim := range r.must(claim).Claims {
		ids = append(ids, claim.Process.id)
	}
	want(r, "ready", ready, len(ids) > 0)
	return strings.Join(ids, " ")
}

func TestStartedJobsGoFirstWhenMemoryIsLow(t *testing.T) {
	r := newLimitRig(t)
	r.submit("report", "report-1 report-2")
	r.submit("email", "email-1 email-2")
	r.submit("video", "resumed", "api")
	want(t, "first attempt", r.granted(1, "video"), "resumed")
	r.must(&ReleaseForRetry{ProcessID: "resumed", LeaseToken: "t"})
	for _, id := range []string{"child", "urgent-child"} {
		child := work(id, "email", registry.Rerunnable)
		child.Registration.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "resumed"}
		child.Registration.Policy.Priority = uint8(one(id == "urgent-child"))
		r.must(child)
	}

	want(t, "in the usual order", r.replica().granted(4), "urgent-child report-1 report-2 email-1")
	want(t, "of all kinds", r.replica().grantedStartedFirst(), "urgent-child resumed child report-1")
	r.must(limitOf("api", running(0)))
	want(t, "under a limit", r.grantedStartedFirst("email", "video"), "urgent-child child")
	want(t, "one fresh job of an idle kind", r.grantedStartedFirst(), "report-1")
	want(t, "while it runs", r.grantedStartedFirst(), "")

	r.must(completion("report-1", success("1")))
	released := r.entry(1, 1, Command{Body: &CompleteProcessLease{ProcessID: "report-1", LeaseToken: "t"}})
	want(t, "woken when the kind is idle", fmt.Sprint(released.Ready), "[report]")
	want(t, "the next one", r.grantedStartedFirst("report"), "report-2")
}

func TestStartedFirst_OldestTreeGoesFirst(t *testing.T) {
	for format, order := range map[uint32]string{3: "young-1 detached old-1 old-1-1", 4: "old-1 old-1-1 young-1 detached"} {
		r := newRig(t)
		r.must(&RaiseFormat{Format: format})
		r.submit("root", "old young")
		detached := child("detached", "old")
		detached.Registration.Parent.Detached = true
		for _, body := range []Body{child("young-1", "young"), detached, child("old-1", "old"), child("old-1-1", "old-1")} {
			r.must(body)
		}
		for _, r := range []*rig{r.replica(), r} {
			r.m.Read(func(v View) { want(t, "before", v.QueuedChildren(), 3) })
			want(t, "the order", r.grantedStartedFirst("job"), order)
			r.m.Read(func(v View) { want(t, "after", v.QueuedChildren(), 0) })
		}
	}
}

func TestStartedFirst_ReleasedPrefetchIsFresh(t *testing.T) {
	for format, order := range map[uint32]string{3: "a b", 4: "a"} {
		r := newRig(t)
		r.must(&RaiseFormat{Format: format})
		r.submit("root", "a b")
		claim := claimFor(2, "root")
		claim.Start = true
		for _, held := range r.must(claim).Claims {
			r.must(&ReleaseForRetry{ProcessID: held.Process.id, LeaseToken: held.Lease.LeaseToken, Unstarted: true})
		}
		want(t, "after a restore", r.replica().grantedStartedFirst("root"), order)
		want(t, "granted", r.grantedStartedFirst("root"), order)
	}
}

func TestTreeActive_CountsJobsThatAreAboutToRun(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 4})
	active := func(soonMs uint64) (active bool) {
		r.m.Read(func(v View) { active = v.TreeActive("root", soonMs) })
		return active
	}
	r.submit("root", "root")
	r.granted(1, "root")
	r.must(child("child", "root"))
	r.must(&ReleaseForRetry{ProcessID: "root", LeaseToken: "t", NotBefore: registry.Moment{AfterMs: 3_600_000}})
	want(t, "queued", active(0), true)
	r.granted(1, "job")
	want(t, "running", active(0), true)
	r.must(&ReleaseForRetry{ProcessID: "child", LeaseToken: "t", NotBefore: registry.Moment{AfterMs: 10_000}})
	want(t, "yielded", active(10_000), true)
	want(t, "postponed for longer", active(9000), false)
}
