package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func compensatingChild(id, parent string) *RegisterProcess {
	body := child(id, parent)
	body.Registration.Parent.Compensating = true
	return body
}

func TestCompensationRetainsItsRootAfterARestore(t *testing.T) {
	r := newTreeRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.must(compensatingChild("refund", "root"))
	r.must(cancellation("root", false))
	r = r.replica()
	want(t, "pruned during the refund", r.prune(never).Processes, 0)
	r.must(cancellation("refund", false))
	want(t, "pruned after the refund", r.prune(never).Processes, 2)
}

func TestCompensationSurvivesInATreeThatWasDeletedBeforeItsSpawn(t *testing.T) {
	r := newTreeRig(t)
	r.must(&RaiseFormat{Format: 4})
	r.must(child("middle", "root"))
	r.must(cancellation("root", false))
	want(t, "pruned before the spawn", r.prune(never).Processes, 1)
	r.must(compensatingChild("refund", "middle"))
	r.cancelChildren(10)
	want(t, "pruned after the spawn", r.prune(never).Processes, 1)
	r.cancelChildren(10)
	want(t, "granted", r.granted(1), "refund")
}

func TestCleanupBackoffIsAtLeastASecond(t *testing.T) {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 4})
	job := work("job", "job", registry.Rerunnable)
	job.Registration.Policy.CleanupMs = 1200
	r.must(job)
	fail := func() {
		want(t, "granted", r.granted(1), "job")
		r.must(&ReleaseForRetry{ProcessID: "job", LeaseToken: "t", Failure: &registry.RunFailure{Code: "down"}})
	}
	start := claimFor(1)
	start.Start = true
	r.must(start)
	r.must(&ReleaseForRetry{ProcessID: "job", LeaseToken: "t"})
	r.pass(1)
	r.must(cancellation("job", false))
	fail()
	fail()
	runs := r.record("job").Runs
	want(t, "backoff", runs.NotBeforeMs-runs.LastFailure.AtMs, 1000)
}
