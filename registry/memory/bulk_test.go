package memory_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// failures is a registry with failed jobs, and a clock that the test moves.
type failures struct {
	*testing.T
	*memory.Registry
	nowMs uint64
}

func newFailures(t *testing.T) *failures {
	f := &failures{T: t, nowMs: 1_000_000}
	f.Registry = memory.New(memory.WithClock(func() uint64 { return f.nowMs }))
	return f
}

func (f *failures) must(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// add makes a failed job that has read the failures of some children. Its kind stands in its id
// before the dash.
func (f *failures) add(id, parent string, read ...string) {
	f.addRunning(id, parent, read...)
	f.end(id)
}

func (f *failures) addRunning(id, parent string, read ...string) {
	kind, _, _ := strings.Cut(id, "-")
	job := registry.ProcessRegistration{
		ID: id, Identity: registry.ProcessIdentity{Kind: kind}, Input: registry.ProcessInput{Kind: registry.InputExternal}, Disposition: registry.Rerunnable,
		EventTypes: []registry.ProcessEventType{{Name: "work.step", PayloadSchema: registry.JSON(`{}`)}},
	}
	if parent != "" {
		job.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent}
	}
	f.must(f.RegisterProcess(f.Context(), job))
	for _, child := range read {
		payload := fmt.Appendf(nil, `{"name":"work.await %s","value":{"type":"cancelled","message":""}}`, child)
		f.must(f.AppendEvent(f.Context(), id, registry.ProcessEventAppendRequest{EventType: "work.step", Payload: payload, Replay: &registry.Replay{Key: "work.step:1:work.await " + child}}, nil))
	}
}

func (f *failures) end(id string) {
	f.must(f.CompleteProcess(f.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down"}, nil))
}

func (f *failures) record(id string) registry.ProcessRecord {
	record, err := f.GetProcess(f.Context(), id)
	f.must(nil, err)
	return record
}

func (f *failures) startBulk(kind string, overMs uint64) {
	f.must(f.StartBulk(f.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: kind}, OverMs: overMs}))
}

// after lets time pass, and wants the first bulk to be so far.
func (f *failures) after(ms uint64, want string) {
	f.Helper()
	f.nowMs += ms
	b, err := f.GetBulk(f.Context(), 1)
	if got := fmt.Sprintf("%s %d/%d +%d %v", b.State, b.Done, b.Selected, b.Children, b.Refused); got != want {
		f.Fatalf("the bulk is %q, want %q: %v", got, want, err)
	}
}

func TestABulkKeepsItsPaceAndNamesWhatItMissed(t *testing.T) {
	f := newFailures(t)
	for i := range 6 {
		f.add(fmt.Sprint("job-", i), "")
	}
	f.startBulk("job", 60_000)
	f.after(9_999, "running 1/6 +0 []")
	f.after(1, "running 2/6 +0 []")
	f.after(3_600_000, "running 3/6 +0 []") // no burst after an outage
	f.must(f.PruneProcesses(f.Context(), f.nowMs, registry.ProcessListFilter{IDPrefix: "job-3"}))
	f.must(f.ContinueProcess(f.Context(), "job-4", registry.Continuation{}))
	f.end("job-4")
	f.after(10_000, "done 4/6 +0 [{pruned 1} {other_life 1}]")
}

func TestALargeFamilyGoesOnChildrenFirstAndEachOnce(t *testing.T) {
	f := newFailures(t)
	var children []string
	for i := range 1200 {
		children = append(children, fmt.Sprint("child-", i))
		f.add(children[i], "parent", "parent") // a cycle, too
	}
	f.add("parent", "", children...)
	for lives, goOn := range []func(){
		func() { f.must(f.ContinueProcess(f.Context(), "parent", registry.Continuation{})) },
		func() { f.startBulk("second", 0); f.after(0, "done 1/1 +1200 []") },
	} {
		goOn()
		parent := f.record([]string{"parent", "second"}[lives])
		for _, id := range children {
			if child := f.record(id); len(child.PastLives) != lives+1 || child.Life > parent.Life {
				t.Fatalf("%s has %d past lives and the life %d, its parent %d", id, len(child.PastLives), child.Life, parent.Life)
			}
			f.end(id)
		}
		f.add("second", "", children...)
	}
}

func TestASelectedChildGoesOnBeforeItsParentAndNotAgainWithIt(t *testing.T) {
	f := newFailures(t)
	f.add("job-a", "", "job-b")
	f.add("job-b", "job-a")
	f.startBulk("job", 20_000)
	f.after(0, "running 1/2 +0 []")
	f.end("job-b")
	f.after(10_000, "done 2/2 +0 []")
}

func TestAFamilyGoesOnWholeOrNotAtAll(t *testing.T) {
	f := newFailures(t)
	f.add("parent", "", "child-1", "child-pruned", "child-2")
	f.add("child-1", "parent")
	f.add("child-2", "parent")
	if _, err := f.ContinueProcess(f.Context(), "parent", registry.Continuation{}); err == nil || !strings.Contains(err.Error(), "its child `child-pruned` was pruned") {
		t.Errorf("continue: %v", err)
	}
	f.startBulk("parent", 0)
	f.after(0, "done 0/1 +0 [{pruned 1}]")
}

func TestAJobAndItsRetryDoNotBothGoOn(t *testing.T) {
	f := newFailures(t)
	f.add("job-1", "")
	f.add("job-1-retry-1", "job-1")
	f.startBulk("job", 0)
	f.after(0, "done 0/2 +0 [{retried 2}]")
	f.must(f.ContinueProcess(f.Context(), "job-1", registry.Continuation{}))
	if _, err := f.ContinueProcess(f.Context(), "job-1-retry-1", registry.Continuation{}); registry.CodeOf(err) != registry.CodeInvalidArgument {
		t.Errorf("the copy: %v", err)
	}
}

func TestABulkLeavesJobsAloneThatAnAncestorDoesWithout(t *testing.T) {
	for _, completes := range []bool{false, true} {
		f := newFailures(t)
		f.must(nil, f.SetRetention(t.Context(), registry.RetentionRule{CompletedMs: 60_000}))
		f.addRunning("order", "", "job-payment")
		f.add("job-payment", "order", "job-charge")
		f.add("job-charge", "job-payment")
		if completes {
			f.must(f.CompleteProcess(t.Context(), "order", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}, nil))
		}
		f.nowMs += 3_600_000 // retention has to keep the order
		f.startBulk("job", 0)
		f.after(0, "done 0/2 +0 [{handled 2}]")
		if preview, err := f.PreviewContinue(t.Context(), "job-charge", registry.Continuation{Force: true}); preview.HandledBy != "order" {
			t.Errorf("the preview is %+v, %v", preview, err)
		}
	}
}

func TestCancelledJobsGoOnOnlyIfTheFilterSaysSo(t *testing.T) {
	for status, want := range map[registry.StatusFilter]string{0: "done 0/1 +0 [{handled 1}]", registry.StatusAny: "done 2/2 +0 []"} {
		f := newFailures(t)
		f.addRunning("job-parent", "", "job-child")
		f.add("job-child", "job-parent")
		f.must(f.AppendEvent(t.Context(), "job-parent", registry.CancelRequest("job-parent", nil), nil))
		f.must(f.StartBulk(t.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: "job", Status: status}}))
		f.after(0, want)
	}
}
