package memory_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// attempt leases a process by ID.
func (f *failures) attempt(id string) registry.ProcessLeaseCompletion {
	f.nowMs++
	claim, err := f.ClaimProcessLease(f.Context(), id, registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, 1000)
	f.must(nil, err)
	return registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claim.Acquired.LeaseToken}
}

func (f *failures) failAttempts(id string, count int) {
	for range count {
		f.must(nil, f.ReleaseForRetry(f.Context(), f.attempt(id), registry.Retry{Failure: &registry.RunFailure{Code: "down"}}))
	}
}

func (f *failures) suspend(id string) {
	f.must(nil, f.Park(f.Context(), f.attempt(id), registry.Parking{EventTypes: []string{"work.step"}}))
}

// wantSelected checks that a list, a search and the preview of a bulk operation agree on a filter.
func (f *failures) wantSelected(filter registry.ProcessListFilter, want ...string) {
	f.Helper()
	list, err := f.ListProcesses(f.Context(), filter, registry.PageRequest{})
	f.must(nil, err)
	found, err := f.SearchProcesses(f.Context(), registry.ProcessQuery{Filter: filter}, registry.PageRequest{})
	f.must(nil, err)
	preview, err := f.PreviewBulk(f.Context(), registry.BulkSpec{Action: registry.BulkCancel, Filter: filter})
	f.must(nil, err)
	var ids []string
	for _, record := range list.Items {
		ids = append(ids, record.ID)
	}
	if n := uint64(len(want)); fmt.Sprint(ids) != fmt.Sprint(want) || found.Total != n || preview.Selected != n {
		f.Errorf("listed %v, found %d and selected %d, want %v", ids, found.Total, preview.Selected, want)
	}
}

func TestAFilterMeansTheSameEverywhereAndSparesHealthyJobs(t *testing.T) {
	f := newFailures(t)
	for _, id := range []string{"job-failing", "job-recovered", "job-woken", "job-waiting", "paused", "forgotten"} {
		f.addRunning(id, "")
	}
	f.must(nil, f.PauseLimit(t.Context(), registry.LimitTarget{Key: registry.KindKeyPrefix + "paused"}, "a test"))
	for _, id := range []string{"job-failing", "job-recovered", "job-woken"} {
		f.failAttempts(id, 3)
	}
	for _, id := range []string{"job-recovered", "job-woken", "job-waiting"} {
		f.suspend(id)
	}
	f.must(f.UpdateProcess(t.Context(), "job-woken", registry.ProcessUpdate{NotBefore: new(registry.Moment)}))

	f.wantSelected(registry.ProcessListFilter{Stuck: true}, "job-failing")
	f.wantSelected(registry.ProcessListFilter{Code: "down"}, "job-failing")
	f.wantLook("three failures", "[job-failing]")
	if counts, err := f.WorkCounts(t.Context()); err != nil || counts[1].Kind != "job" || counts[1].Failing != 1 {
		t.Errorf("the counts are %+v: %v", counts, err)
	}

	f.suspend("job-woken")
	f.nowMs += registry.StuckAfterMs + 1 // without a write
	f.wantSelected(registry.ProcessListFilter{Stuck: true}, "forgotten", "job-failing")
	f.wantLook("an hour later", "[forgotten job-failing]")
}

func TestABulkSparesAJobThatRecoversBeforeItsTurn(t *testing.T) {
	for _, filter := range []registry.ProcessListFilter{{Stuck: true}, {Code: "down"}} {
		f := newFailures(t)
		for _, id := range []string{"job-1", "job-2", "job-3"} {
			f.addRunning(id, "")
			f.failAttempts(id, 1)
		}
		f.must(f.StartBulk(t.Context(), registry.BulkSpec{Action: registry.BulkCancel, Filter: filter, OverMs: 60_000}))
		f.after(1, "running 1/3 +0 []")
		f.suspend("job-2")
		f.after(20_000, "done 2/3 +0 [{recovered 1}]")
		if state := f.record("job-2").Status.State; state != registry.StateRunning {
			t.Errorf("the recovered job is %s", state)
		}
	}
}

func TestAFilterByFinishTimeNeedsNoStatus(t *testing.T) {
	f := newFailures(t)
	f.add("job-1", "")
	f.addRunning("job-2", "")
	if list, err := f.ListProcesses(t.Context(), registry.ProcessListFilter{EndedSinceMs: 1}, registry.PageRequest{}); err != nil || len(list.Items) != 1 {
		t.Errorf("%d processes have finished: %v", len(list.Items), err)
	}
}

func TestContinueFindsARunningCopyAmongMoreThanAPage(t *testing.T) {
	slowtest.Mark(t)
	f := newFailures(t)
	f.add("job-1", "")
	for i := range registry.DefaultPageSize {
		f.add(fmt.Sprint("job-1-retry-", i), "job-1")
	}
	f.addRunning("job-1-retry-z", "job-1")
	if _, err := f.ContinueProcess(t.Context(), "job-1", registry.Continuation{}); err == nil || !strings.Contains(err.Error(), "job-1-retry-z") {
		t.Errorf("continued beside a running copy: %v", err)
	}
}
