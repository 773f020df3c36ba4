//go:build slow

package check

import (
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

func TestLockOrder_Overtaking(t *testing.T) {
	for _, test := range []struct {
		name     string
		change   func(first, later *history.Wait)
		want     Sentence
		compared bool
	}{
		{"the first waiter is served first", func(_, later *history.Wait) { later.Token, later.GrantedNs = 6, 70 }, "", true},
		{"the later one is served first", func(_, _ *history.Wait) {}, WaitersKeepOrder, true},
		{"the first one still waits afterwards", func(first, _ *history.Wait) { first.Token, first.SteadyNs = 0, 55 }, WaitersKeepOrder, true},
		{"the first one may have left", func(first, _ *history.Wait) { first.Token = 0 }, "", false},
		{"the first one may have left and returned", func(first, _ *history.Wait) { first.Lapsed = true }, "", false},
		{"the first one had no place yet", func(_, later *history.Wait) { later.BeganNs = 15 }, "", false},
		{"the leader has changed", func(_, later *history.Wait) { later.Term++ }, "", false},
		{"they wait for different locks", func(_, later *history.Wait) { later.Process = "other" }, "", false},
	} {
		t.Run(test.name, func(t *testing.T) {
			first := history.Wait{Term: 2, BeganNs: 10, QueuedNs: 20, SteadyNs: 40, Token: 5, GrantedNs: 60}
			later := history.Wait{Term: 2, BeganNs: 30, Token: 4, GrantedNs: 50}
			test.change(&first, &later)
			h := &history.History{Work: history.Work{Waits: []history.Wait{later, first}}}
			violations, _, undecided := checkLockOrder(newView(h, Options{Locks: true}))
			expectOnly(t, violations, test.want)
			if test.compared != (undecided == "") {
				t.Errorf("undecided is %q", undecided)
			}
		})
	}
}

func TestSlots_Holders(t *testing.T) {
	hold := func(process string, slot int, beganNs, heldNs int64) history.Hold {
		return history.Hold{Process: history.Semaphore + process, Use: history.InSlot, Slot: slot, BeganNs: beganNs, HeldNs: heldNs}
	}
	for _, test := range []struct {
		name  string
		third history.Hold
		want  Sentence
	}{
		{"a slot is used again", hold("/slot-0", 0, 41, 60), ""},
		{"there are three holders", hold("/slot-0", 0, 39, 60), SlotsLimitHolders},
		{"there is a third slot", hold("/slot-2", 2, 70, 80), SlotsLimitHolders},
		{"the holder learns another number", hold("/slot-1", 0, 70, 80), SlotsLimitHolders},
	} {
		t.Run(test.name, func(t *testing.T) {
			holds := []history.Hold{hold("/slot-0", 0, 10, 40), hold("/slot-1", 1, 20, 50), test.third}
			violations, _, _ := checkSlots(newView(&history.History{Work: history.Work{Holds: holds}}, Options{Locks: true}))
			expectOnly(t, violations, test.want)
		})
	}
}

func TestDeletedLocks_Tokens(t *testing.T) {
	for token, want := range map[uint64]Sentence{4: TokensOutliveLocks, 5: TokensOutliveLocks, 6: ""} {
		holds := []history.Hold{{Token: 5, MissingNs: 1, BeganNs: 10}, {Token: token, MissingNs: 20, BeganNs: 30}}
		violations, _, _ := checkDeletedLocks(newView(&history.History{Work: history.Work{Holds: holds}}, Options{Locks: true}))
		expectOnly(t, violations, want)
	}
}
