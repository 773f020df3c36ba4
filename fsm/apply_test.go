package fsm

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestOnlyEntriesOfTheirOwnTermApply is the term check: raft says nothing about
// the term that a proposal ends up in.
func TestOnlyEntriesOfTheirOwnTermApply(t *testing.T) {
	write := Command{Body: note("p", `1`, "")}
	for _, c := range []struct {
		name                   string
		decidedIn, committedIn uint64
		commands               []Command
	}{
		{"an entry decided in an older term changes nothing", 4, 5, []Command{write}},
		{"an entry decided in a much older term changes nothing", 1, 5, []Command{write}},
		{"an entry decided in an older term changes nothing, in the term after next either", 5, 7, []Command{write}},
		{"an entry that claims a later term changes nothing", 6, 5, []Command{write}},
		{"an entry before the term's takeover is refused", 6, 6, []Command{write}},
		{"a tick before the term's takeover is refused", 6, 6, []Command{{Body: &Tick{}}}},
		{"a takeover decided in an older term is refused", 5, 6, []Command{{Body: &Takeover{Proposer: "deposed", Members: []Member{{"n9", "i9"}}}}}},
		{"a takeover does not open its term to the commands beside it", 6, 6, []Command{{Body: &Takeover{Proposer: "n2"}}, write}},
		{"a checkpoint in a refused entry is not made", 4, 5, []Command{{Body: &Checkpoint{}}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.takeover(5)
			r.register("p", registry.FencingOptional)
			r.must(claim("p", 5000, "token"))
			before, rows := r.position(), r.hashOfRows()
			r.pass(1000)
			result := r.entry(c.decidedIn, c.committedIn, c.commands...)
			if !result.Refused || result.Results != nil || result.Changes != nil || result.Checkpoint != nil {
				t.Errorf("the entry was applied: %+v", result)
			}
			if result.ClockMs != before.ClockMs || result.LeaseTimeMs != before.LeaseTimeMs || result.Revision != before.Revision {
				t.Errorf("the answer tells of %+v, the state is %+v", result, before)
			}
			want(t, "index", r.position().Index, before.Index+1)
			want(t, "rows, clocks and revision", r.hashOfRows(), rows)
		})
	}
}

// TestLeaseTime is the table of A3 and A4.
// Covers G6.
func TestLeaseTime(t *testing.T) {
	for _, c := range []struct {
		name             string
		stamp            uint64
		takeover         bool
		clock, leaseTime uint64
	}{
		{"a stamp of the same millisecond adds nothing", 10_000, false, 10_000, 0},
		{"a stamp adds what has passed", 10_001, false, 10_001, 1},
		{"a stamp adds up to two seconds", 12_000, false, 12_000, 2000},
		{"a stamp adds no more than two seconds", 12_001, false, 12_001, 2000},
		{"a stamp after an hour adds two seconds", 3_610_000, false, 3_610_000, 2000},
		{"a stamp that is behind moves nothing", 9_000, false, 10_000, 0},
		{"the highest stamp there is fits", ^uint64(0), false, ^uint64(0), 2000},
		{"a takeover moves the clock and adds nothing", 11_000, true, 11_000, 0},
		{"a takeover after an hour adds nothing", 3_610_000, true, 3_610_000, 0},
		{"a takeover with a clock behind moves nothing", 1, true, 10_000, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.stamp = c.stamp
			var result EntryResult
			if c.takeover {
				result = r.takeover(2)
			} else {
				result = r.tick(0)
			}
			want(t, "clock", r.position().ClockMs, c.clock)
			want(t, "lease time", r.position().LeaseTimeMs, c.leaseTime)
			want(t, "answered clock", result.ClockMs, c.clock)
			want(t, "answered lease time", result.LeaseTimeMs, c.leaseTime)
		})
	}
}

func TestTheClockOfABatchIsThatOfItsEntry(t *testing.T) {
	r := newRig(t)
	r.pass(700)
	result := r.entry(1, 1, Command{Body: registration("p", registry.FencingOptional)}, Command{Body: note("p", "1", "")})
	want(t, "created at", result.Results[1].Process.createdAtMs, 10_700)
	want(t, "updated at", result.Results[1].Process.updatedAtMs, 10_700)
	want(t, "occurred at", result.Results[1].Event.OccurredAtMs, 10_700)
}

// TestEveryChangeIsToldOf makes one change of every kind and looks at what the
// entry told. That no change goes untold, whatever the command, is checked
// wherever a rig or the property test applies an entry.
func TestEveryChangeIsToldOf(t *testing.T) {
	r := newRig(t)
	told := map[registry.ChangeKind]bool{}
	tells := func(body Body, want ...registry.ProcessChange) {
		t.Helper()
		result := r.entry(r.term, r.term, Command{Body: body})
		for i := range want {
			want[i].Revision = result.Revision
			told[want[i].Kind] = true
		}
		if !slices.Equal(result.Changes, want) {
			t.Errorf("%T told %+v\nwant %+v", body, result.Changes, want)
		}
	}
	p := func(kind registry.ChangeKind, sequence uint64) registry.ProcessChange {
		return registry.ProcessChange{ProcessID: "p", Life: 1, Kind: kind, Sequence: sequence}
	}
	q := func(kind registry.ChangeKind, sequence uint64) registry.ProcessChange {
		return registry.ProcessChange{ProcessID: "q", Life: 2, Kind: kind, Sequence: sequence}
	}
	tells(&Tick{})
	tells(targeting("p", "a", ""), p(registry.ChangeRegistered, 0))
	tells(registration("q", registry.FencingOptional), q(registry.ChangeRegistered, 0))
	tells(registration("q", registry.FencingOptional))
	tells(registration("q", registry.FencingRequired))
	tells(note("p", `1`, "k"), p(registry.ChangeAppended, 1))
	tells(note("p", `1`, "k"))
	tells(claim("p", 5_000, "x"), p(registry.ChangeLease, 0))
	tells(claim("p", 6_000, "x"), p(registry.ChangeLeaseExtended, 0))
	tells(claim("p", 6_000, "y"))
	tells(release("p", "x"), p(registry.ChangeLease, 0))
	tells(started("p", "w"), p(registry.ChangeStarted, 0))
	tells(externalRef("p", registry.ProcessExternalRef{Backend: "b", ID: "x"}), p(registry.ChangeExternalRef, 0))
	tells(abandonRequest("p", "r"), p(registry.ChangeAbandonRequested, 0))
	tells(waitFor("p", "go"), p(registry.ChangeWait, 0))
	tells(&UpdateProcess{ProcessID: "p", Policy: fullPolicy()}, p(registry.ChangeUpdated, 0))
	tells(&AckWake{"p", 9}, p(registry.ChangeAck, 9))
	tells(completion("q", success("1")), q(registry.ChangeEnded, 1))
	tells(grantTo(scope("a", ""), "p", "x"), p(registry.ChangeGrant, 0))
	tells(grantTo(scope("a", ""), "q", "x"), q(registry.ChangeGrant, 0))
	tells(&TransferHandleGrants{scope("a", ""), scope("b", "f"), []string{"q", "p"}}, q(registry.ChangeGrant, 0), p(registry.ChangeGrant, 0))
	tells(&RevokeHandle{scope("b", "f"), "p"}, p(registry.ChangeGrant, 0))
	tells(&TransferHandleGrants{scope("b", "f"), scope("a", ""), []string{"q"}}, q(registry.ChangeGrant, 0))
	tells(&DeleteSessionProcessState{SessionID: "a"}, q(registry.ChangeGrant, 0), p(registry.ChangeWakeTarget, 0))
	r.pass(10)
	tells(completion("p", success("1")), p(registry.ChangeEnded, 2))
	tells(&PruneTerminalProcesses{CutoffMs: r.stamp + 1}, q(registry.ChangePruned, 0), p(registry.ChangePruned, 0))
	for kind := registry.ChangeKind(1); kind.Known(); kind++ {
		if !told[kind] {
			t.Errorf("no change of kind %v was told of", kind)
		}
	}
}

func TestACheckpointFreezesTheStateAtItsPlaceInTheEntry(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	result := r.entry(1, 1, Command{Body: note("p", "2", "")}, Command{Body: &Checkpoint{}}, Command{Body: note("p", "3", "")})
	p, _ := restored(t, write(t, result.Checkpoint)).state.processes.Get("p")
	want(t, "events at the checkpoint", len(p.events), 1)
}
