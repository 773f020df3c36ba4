package fsm

import (
	"bytes"
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// newHistoryRig returns a machine of format 2 in term 1.
func newHistoryRig(t testing.TB) *rig {
	r := newRig(t)
	r.must(&RaiseFormat{Format: 2})
	return r
}

// takeOver begins a term as a leader does that has drawn a word.
func (r *rig) takeOver(term, word uint64) {
	r.Helper()
	r.term = term
	if r.entry(term, term, Command{Body: &Takeover{Proposer: "n1", Word: word}}).Refused {
		r.Fatal("the takeover was refused")
	}
}

func (r *rig) history() (h History) {
	r.m.Read(func(v View) { h = v.History() })
	return h
}

// is tells whether the state has the position of another one.
func (r *rig) is(t testing.TB, name string, p Position, has, known bool) {
	t.Helper()
	gotHas, gotKnown := r.history().Has(p.Revision, p.Word)
	want(t, name+": has it", gotHas, has)
	want(t, name+": is known", gotKnown, known)
}

// TestAPositionIsInTheHistoriesThatHaveItsWrite: two states grow out of one, with the same
// terms, entries and revisions, as when the nodes that know a write are away.
func TestAPositionIsInTheHistoriesThatHaveItsWrite(t *testing.T) {
	old := newHistoryRig(t)
	old.register("p", registry.FencingOptional)
	old.takeOver(2, 20)
	old.register("q", registry.FencingOptional)
	common := old.position()
	one := restored(t, write(t, old.m.Snapshot()))
	lost, found := old.with(t, one), old
	lost.register("r", registry.FencingOptional)
	late := lost.position()
	lost.takeOver(3, 30)
	lost.register("s", registry.FencingOptional)
	found.takeOver(3, 31)
	found.register("other", registry.FencingOptional)
	found.register("another", registry.FencingOptional)
	want(t, "revision on both sides", found.position().Revision, lost.position().Revision)

	for name, r := range map[string]*rig{"one side": lost, "the other": found} {
		r.is(t, name+", what both had", common, true, true)
		r.is(t, name+", itself", r.position(), true, true)
		r.is(t, name+", a revision that it does not have yet", Position{Revision: r.position().Revision + 1, Word: r.position().Word}, false, true)
	}
	found.is(t, "a write before the takeovers which the new leader did not have", late, false, true)
	lost.is(t, "the same one where it is", late, true, true)
	found.is(t, "a write behind another takeover of the same term", lost.position(), false, true)
	// What came to be different stays so, whatever both are told later.
	lost.takeOver(4, 40)
	found.takeOver(4, 40)
	found.is(t, "a takeover with the same word behind another one", lost.position(), false, true)
	after := restored(t, write(t, found.m.Snapshot()))
	found.with(t, after).is(t, "a restored state", common, true, true)
}

// TestNobodyJudgesWhatWasWrittenInFormat1: the raise begins the history, also for a
// takeover by a leader that had not applied it.
func TestNobodyJudgesWhatWasWrittenInFormat1(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	before := r.position()
	want(t, "word of format 1", before.Word, 0)
	r.is(t, "in format 1", before, false, false)
	r.is(t, "in format 1, a word of format 2", Position{Revision: 1, Word: 7}, false, false)
	r.must(&RaiseFormat{Format: 2})
	r.is(t, "after the raise", before, false, false)
	r.is(t, "after the raise, itself", r.position(), true, true)
	raised := r.position()
	r.takeOver(2, 0)
	if r.position().Word == raised.Word {
		t.Error("a takeover without a word of its own goes on with the old one")
	}
	r.must(&RecordLogs{Word: r.position().Word})
	r.is(t, "the raise, later", raised, true, true)
	r.m.Begin(Beginning{ClusterID: "new", Member: Member{"n9", "i9"}, First: 1000, ClockMs: 1})
	r.is(t, "in a new cluster with the old state", raised, false, true)
	want(t, "rows of a new cluster", len(r.history().Takeovers), 1)
}

func TestOldTakeoversAreForgotten(t *testing.T) {
	r := newHistoryRig(t)
	first := r.position()
	r.register("p", registry.FencingOptional)
	second := uint64(2)
	r.takeOver(second, 1)
	kept := r.history()
	for term := second + 1; term < maxTakeovers+second; term++ {
		r.takeOver(term, term)
	}
	want(t, "rows", len(r.history().Takeovers), maxTakeovers)
	want(t, "first row", r.history().Takeovers[0].Term, second)
	want(t, "first row of what was read before", kept.Takeovers[0].Term, 1)
	r.is(t, "a position from before the first row", first, false, false)
	r.is(t, "another word from before the first row", Position{Revision: first.Revision, Word: 5}, false, false)
	r.is(t, "a word that would be there", Position{Revision: r.position().Revision + 1, Word: 5}, false, true)
	restored(t, write(t, r.m.Snapshot()))
}

// TestARecordOfALeaderWithAnotherHistoryIsNotApplied: one term had two leaders, and both
// states have every index and every term in common.
func TestARecordOfALeaderWithAnotherHistoryIsNotApplied(t *testing.T) {
	r := newHistoryRig(t)
	own := r.position().Word
	r.takeOver(2, 20)
	r.must(&RecordLogs{Word: r.position().Word})
	r.must(&RecordLogs{})
	deposed := Command{Body: &RecordLogs{Word: own}}
	if !r.entry(1, 2, deposed).Refused {
		t.Error("the entry of a deposed leader was applied")
	}
	hash, before := r.hash(), r.position()
	data, err := EncodeEntry(Entry{Term: 2, StampMs: r.stamp + 1000, Commands: []Command{{Body: &Tick{}}, {Body: &RecordLogs{Word: own + 1}}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err = r.m.Apply(r.index+1, 2, data); !errors.Is(err, ErrOtherHistory) {
		t.Errorf("applied: %v", err)
	}
	want(t, "position", r.position(), before)
	want(t, "hash", r.hash(), hash)
}

// TestALaterStartTakesThePlaceOfAnEarlierOne: a copy of the data of a node counts its
// starts from where the copy was made.
func TestALaterStartTakesThePlaceOfAnEarlierOne(t *testing.T) {
	first := NextStart(0, 1<<63|5)
	second, copied := NextStart(first, 6), NextStart(first, 7)
	want(t, "first start", first, 1<<20+5)
	want(t, "second start", second, 2<<20+6)
	for _, c := range []struct {
		name      string
		own       Start
		recorded  Start
		conflicts bool
	}{
		{"the first one", first, 0, false}, {"the same", first, first, false}, {"the next", second, first, false}, {"one that nobody recorded in between", NextStart(second, 1), first, false},
		{"an earlier one", first, second, true}, {"one of a copy", copied, second, true}, {"none, as from the program before", 0, second, true},
	} {
		want(t, c.name, c.own.Conflicts(c.recorded), c.conflicts)
	}
	r := newHistoryRig(t)
	r.must(&RecordMember{Member{"n1", "i1"}})
	for _, c := range []struct {
		start        Start
		index        uint64
		wantStart    Start
		wantLogIndex uint64
	}{{0, 3, 0, 3}, {first, 2, first, 3}, {second, 9, second, 9}, {copied, 99, second, 9}, {first, 99, second, 9}, {second, 10, second, 10}, {second, 4, second, 10}} {
		r.must(&RecordLogs{Logs: []MemberLog{{"n1", "i1", c.index, c.start}}})
		r.m.Read(func(v View) {
			want(t, "member", v.MemberLogs()[0], MemberLog{"n1", "i1", c.wantLogIndex, c.wantStart})
		})
	}
}

func TestASummaryHasTheHistory(t *testing.T) {
	r := newHistoryRig(t)
	r.takeOver(2, 20)
	sum, err := SummarizeSnapshot(bytes.NewReader(write(t, r.m.Snapshot())))
	if err != nil {
		t.Fatal(err)
	}
	want(t, "word", sum.Word, r.position().Word)
	if has, known := sum.History().Has(r.position().Revision, r.position().Word); !has || !known {
		t.Errorf("the snapshot does not have its own position: %v %v", has, known)
	}
}

// TestRecordsAreFoundInAnyEntry: a node reads its whole log for them when it starts.
func TestRecordsAreFoundInAnyEntry(t *testing.T) {
	one, two := &RecordLogs{Word: 1}, &RecordLogs{Word: 2}
	data, err := EncodeEntry(Entry{Commands: []Command{{Body: note("p", `1`, "")}, {Body: one}, {Body: fullEvent()}, {Body: two}, {Body: &Tick{}}}})
	if err != nil {
		t.Fatal(err)
	}
	found := Find[*RecordLogs](data)
	if len(found) != 2 || found[0].Word != 1 || found[1].Word != 2 {
		t.Errorf("found %+v", found)
	}
	for end := range data {
		Find[*RecordLogs](data[:end]) // does not panic
	}
	for name, bad := range badEntries() {
		if found := Find[*RecordLogs](bad.data); len(found) > 0 {
			t.Errorf("%s: found %+v", name, found)
		}
	}
}

func BenchmarkFindRecords(b *testing.B) {
	e := Entry{Commands: []Command{{Body: &RecordLogs{Logs: []MemberLog{{"n1", "i1", 1 << 40, 1}, {"n2", "i2", 1 << 40, 1}, {"n3", "i3", 1 << 40, 1}}}}}}
	for range 99 {
		e.Commands = append(e.Commands, Command{Body: note("p", `{"n":1}`, "")})
	}
	data, err := EncodeEntry(e)
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if len(Find[*RecordLogs](data)) != 1 {
			b.Fatal("not found")
		}
	}
}
