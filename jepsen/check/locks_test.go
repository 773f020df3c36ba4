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
		{"a slot is granted ahead of the lock", func(first, later *history.Wait) { first.Slots, later.Slots = 0, 2 }, WaitersKeepOrder, true},
		{"both wait for a slot", func(_, later *history.Wait) { later.Slots = 3 }, "", false},
		{"both wait for the lock", func(first, _ *history.Wait) { first.Slots = 0 }, WaitersKeepOrder, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			first := history.Wait{Slots: 2, Term: 2, BeganNs: 10, QueuedNs: 20, SteadyNs: 40, Token: 5, GrantedNs: 60}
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

func mixedHold(slots uint32, process string, slot int, beganNs, heldNs int64) history.Hold {
	return history.Hold{Process: history.MixedName + process, Use: history.Mixed, Slots: slots, Slot: slot, BeganNs: beganNs, HeldNs: heldNs}
}

func checkMixedHolds(holds ...history.Hold) (violations []Violation, checked, undecided string) {
	return checkSlots(newView(&history.History{Work: history.Work{Holds: holds}}, Options{Locks: true}))
}

func TestSlots_Holders(t *testing.T) {
	for _, test := range []struct {
		name  string
		third history.Hold
		want  Sentence
	}{
		{"a slot is used again", mixedHold(2, "/slot-0", 0, 41, 60), ""},
		{"the lock follows the slots", mixedHold(0, "", 0, 51, 60), ""},
		{"a holder exceeds the bound of another", mixedHold(3, "/slot-2", 2, 39, 60), SlotsLimitHolders},
		{"the lock is granted beside a slot", mixedHold(0, "", 0, 45, 60), SlotsLimitHolders},
		{"a slot is granted beside the lock", mixedHold(0, "", 0, 5, 15), SlotsLimitHolders},
		{"a call for two slots gets the third", mixedHold(2, "/slot-2", 2, 70, 80), SlotsLimitHolders},
		{"the holder learns another number", mixedHold(2, "/slot-1", 0, 70, 80), SlotsLimitHolders},
	} {
		t.Run(test.name, func(t *testing.T) {
			violations, _, _ := checkMixedHolds(mixedHold(2, "/slot-0", 0, 10, 40), mixedHold(3, "/slot-1", 1, 20, 50), test.third)
			expectOnly(t, violations, test.want)
		})
	}
}

func TestSlots_InconclusiveUnlessMixed(t *testing.T) {
	lock, ofTwo := mixedHold(0, "", 0, 1, 5), mixedHold(2, "/slot-0", 0, 10, 40)
	beside, after := mixedHold(3, "/slot-1", 1, 20, 50), mixedHold(3, "/slot-1", 1, 41, 50)
	for _, test := range []struct {
		name    string
		holds   []history.Hold
		decided bool
	}{
		{"all numbers have a turn, and two share the name", []history.Hold{lock, ofTwo, beside}, true},
		{"the lock has no turn", []history.Hold{ofTwo, beside}, false},
		{"the numbers never share the name", []history.Hold{lock, ofTwo, after}, false},
	} {
		if _, _, undecided := checkMixedHolds(test.holds...); test.decided != (undecided == "") {
			t.Errorf("%s: undecided is %q", test.name, undecided)
		}
	}
}

func TestDeletedLocks_Tokens(t *testing.T) {
	for token, want := range map[uint64]Sentence{4: TokensOutliveLocks, 5: TokensOutliveLocks, 6: ""} {
		holds := []history.Hold{{Token: 5, MissingNs: 1, BeganNs: 10}, {Token: token, MissingNs: 20, BeganNs: 30}}
		violations, _, _ := checkDeletedLocks(newView(&history.History{Work: history.Work{Holds: holds}}, Options{Locks: true}))
		expectOnly(t, violations, want)
	}
}
