package cluster

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

const someMinute = 30_000_000 * minuteMs

func submitted(kind string) []fsm.Milestone {
	return []fsm.Milestone{{Kind: kind, State: registry.StateRunning}}
}

func TestActivity_CountsEachMinute(t *testing.T) {
	var a activity
	a.applied(someMinute, submitted("mail"))
	if a.overdue(someMinute+1) || !a.overdue(someMinute+minuteMs) {
		t.Error("the count is overdue when its minute has ended, and not before")
	}
	a.setWaiting([]registry.WorkCount{{Kind: "mail", Ready: 2, Waiting: 1, Running: 9}})
	a.applied(someMinute+2*minuteMs, []fsm.Milestone{
		{Kind: "mail", State: registry.StateCompleted, Started: true, WaitedMs: 10, RanMs: 100},
		{Kind: "mail", State: registry.StateFailed, Started: true, WaitedMs: 30, RanMs: 300},
		{Kind: "mail", State: registry.StateCancelled},
	})
	a.setWaiting(nil)
	got := a.read(someMinute+3*minuteMs, 4*minuteMs, nil)
	want := []registry.ActivityPoint{
		{AtMs: someMinute, Submitted: 1, Waiting: 3},
		{AtMs: someMinute + minuteMs, Waiting: 3},
		{AtMs: someMinute + 2*minuteMs, Ended: 3, Failed: 1, MeanWaitMs: 20, LongestWaitMs: 30, MeanRunMs: 200, LongestRunMs: 300},
		{AtMs: someMinute + 3*minuteMs},
	}
	if len(got.Kinds) != 1 || fmt.Sprint(got.Kinds[0].Points) != fmt.Sprint(want) || got.KnownSinceMs != someMinute {
		t.Errorf("%+v", got)
	}
	whole := a.read(someMinute+3*minuteMs, registry.MaxActivityMs, nil)
	if points := whole.Kinds[0].Points; len(points) != registry.MaxActivityPoints || whole.StepMs != 6*minuteMs || points[59].Ended != 3 || points[59].Submitted != 1 {
		t.Errorf("six hours: %+v", whole)
	}
	// The ring has come round: the old minutes must not show as new ones.
	later := uint64(someMinute + registry.MaxActivityMs + 3*minuteMs)
	a.applied(later, submitted("other"))
	if got := a.read(later, 4*minuteMs, nil); len(got.Kinds) != 1 || got.Kinds[0].Kind != "other" {
		t.Errorf("six hours later: %+v", got)
	}
}

func TestActivity_EvictsIdleKindsWhenFull(t *testing.T) {
	var a activity
	for i := range registry.MaxActivityKinds + 5 {
		a.applied(someMinute, submitted(fmt.Sprint(i)))
	}
	kinds := a.read(someMinute, minuteMs, nil).Kinds
	if last := kinds[len(kinds)-1]; len(kinds) != registry.MaxActivityKinds+1 || !last.Others || last.Points[0].Submitted != 5 {
		t.Errorf("%d kinds, the last is %+v", len(kinds), last)
	}
	if own := a.read(someMinute, minuteMs, &registry.Caller{Role: registry.RoleApp, Kinds: []string{"7"}}).Kinds; len(own) != 1 || own[0].Kind != "7" {
		t.Errorf("a token for one kind sees %+v", own)
	}
	a.applied(someMinute+registry.MaxActivityMs, submitted("new"))
	if kinds := a.read(someMinute+registry.MaxActivityMs, minuteMs, nil).Kinds; len(kinds) != 1 || kinds[0].Kind != "new" {
		t.Errorf("after six hours: %+v", kinds)
	}
}
