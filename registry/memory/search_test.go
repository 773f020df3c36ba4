package memory_test

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (f *failures) wantLook(why, want string) {
	f.Helper()
	result, err := f.SearchProcesses(f.Context(), registry.ProcessQuery{NeedsLook: true}, registry.PageRequest{})
	var ids []string
	for _, record := range result.Records {
		ids = append(ids, record.ID)
	}
	if fmt.Sprint(ids) != want || err != nil {
		f.Errorf("%s: %v need a look, want %s: %v", why, ids, want, err)
	}
}

func (f *failures) endWith(id, code string) {
	output := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: code}
	if code == "" {
		output = registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}
	}
	f.must(f.CompleteProcess(f.Context(), id, output, nil))
}

func TestOnlyFailuresThatNobodyChoseOrMendedNeedALook(t *testing.T) {
	f := newFailures(t)
	f.addRunning("a", "")
	f.endWith("a", "approval_refused")
	f.wantLook("the handler chose its code", "[]")
	f.addRunning("b", "")
	f.endWith("b", work.FailurePanic)
	f.wantLook("a panic", "[b]")
	f.addRunning("b-retry-1", "b")
	f.wantLook("it runs again", "[]")
	f.endWith("b-retry-1", work.FailureHandler)
	f.wantLook("the retry has failed too", "[b-retry-1]")
	f.addRunning("b-retry-2", "b")
	f.endWith("b-retry-2", "")
	f.wantLook("the next retry has succeeded", "[]")

	f.addRunning("parent", "")
	f.addRunning("child", "parent")
	f.endWith("child", work.FailurePanic)
	f.wantLook("a child has failed", "[child]")
	f.endWith("parent", "")
	f.wantLook("its parent did without it", "[]")

	f.nowMs++
	f.addRunning("late", "parent")
	f.endWith("late", work.FailurePanic)
	f.wantLook("its parent had ended before", "[late]")
	f.nowMs += 24 * 3_600_000
	f.wantLook("a day later", "[]")
}

func TestRunningProcessesNeedALookIfTheyFailAgainAndAgainOrAreForgotten(t *testing.T) {
	f := newFailures(t)
	claim := func(kind string) registry.ProcessLeaseCompletion {
		claims, err := f.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 1000, Limit: 1, Kinds: []string{kind}})
		f.must(nil, err)
		return registry.ProcessLeaseCompletion{ProcessID: kind, LeaseToken: claims[0].Lease.LeaseToken}
	}
	for _, id := range []string{"failing", "parked", "paused", "forgotten"} {
		f.addRunning(id, "")
	}
	f.must(nil, f.Park(t.Context(), claim("parked"), registry.Parking{EventTypes: []string{"work.step"}}))
	f.must(nil, f.PauseLimit(t.Context(), registry.LimitTarget{Key: registry.KindKeyPrefix + "paused"}, "a test"))
	for range 3 {
		f.wantLook("a few failures", "[]")
		f.must(nil, f.ReleaseForRetry(t.Context(), claim("failing"), registry.Retry{Failure: &registry.RunFailure{Code: "down"}}))
	}
	f.wantLook("the third failure", "[failing]")
	f.nowMs += registry.StuckAfterMs + 1
	f.wantLook("an hour later", "[forgotten failing]")
	f.addRunning("forgotten-2", "")
	f.must(f.ClaimProcessLease(t.Context(), "forgotten-2", registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, 1000))
	f.wantLook("a worker runs its kind", "[failing]")
}
