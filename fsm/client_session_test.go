package fsm

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

var sessionA, sessionB = SessionID{1}, SessionID{2}

// in stamps a command with its number in session A, or in another one.
func in(sequence, floor uint64, body Body, id ...SessionID) Command {
	return Command{Session: &SessionHeader{ID: append(id, sessionA)[0], Sequence: sequence, Floor: floor}, Body: body}
}

// newSessionRig has the process p and an open session.
func newSessionRig(t testing.TB) *rig {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	r.must(&OpenSession{ID: sessionA})
	return r
}

func (r *rig) events(id string) int {
	p, _ := r.m.state.processes.Get(id)
	return len(p.events)
}

func TestAnswersAreKeptForSequencesThatComeOutOfOrder(t *testing.T) {
	r := newSessionRig(t)
	order := []uint64{5, 2, 9, 1, 7}
	for _, sequence := range order {
		r.done(r.command(in(sequence, 1, note("p", fmt.Sprint(sequence), ""))))
	}
	for i, sequence := range order {
		want(t, "event that is answered again", r.done(r.command(in(sequence, 1, note("p", "0", "")))).Event.Sequence, uint64(i)+1)
	}
}

func TestASnapshotHasNoLaterAnswers(t *testing.T) {
	r := newSessionRig(t)
	for _, sequence := range []uint64{4, 2, 6} {
		r.done(r.command(in(sequence, 1, note("p", "0", ""))))
	}
	snapshot := r.m.Snapshot()
	before := write(t, snapshot)
	for _, sequence := range []uint64{3, 1, 7} {
		r.done(r.command(in(sequence, 1, note("p", "0", ""))))
	}
	if !bytes.Equal(before, write(t, snapshot)) {
		t.Error("writes changed a snapshot that was taken before them")
	}
}

func TestSettlingAWrite(t *testing.T) {
	r := newSessionRig(t)
	first := r.done(r.command(in(1, 1, note("p", `{}`, ""))))
	want(t, "the event of a write that was done", r.done(r.command(in(1, 1, &SettleWrite{}))).Event, first.Event)
	for range 2 {
		settled := r.command(in(2, 1, &SettleWrite{}))
		r.refused(settled, registry.CodeSessionExpired)
		want(t, "settled", settled.Settled, true)
	}
	r.refused(r.command(in(2, 1, note("p", `{}`, ""))), registry.CodeSessionExpired)
	want(t, "events", r.events("p"), 1)
	// What was refused says why, though the command is not there any more.
	ref := func(id string) Command { return Command{Body: externalRef("p", registry.ProcessExternalRef{ID: id})} }
	refused := r.refused(r.command(in(3, 1, batchOf(ref("x"), ref("y")))), registry.CodeBatchRefused)
	again := r.refused(r.command(in(3, 1, &SettleWrite{})), registry.CodeBatchRefused)
	want(t, "text", again.Message, refused.Message)
	want(t, "text", again.Message, "operation 1 of the batch was rejected (AlreadyExists), so no operation was applied: "+
		"process `p` external ref conflict: existing {\"backend\":\"\",\"id\":\"x\"}, new {\"backend\":\"\",\"id\":\"y\"}")
}

func TestSessionsEndAfterLeaseTimeWithoutAWrite(t *testing.T) {
	r := newSessionRig(t)
	// advance lets lease time pass, at most two seconds an entry.
	advance := func(ms uint64) {
		for ; ms > maxLeaseAdvanceMs; ms -= maxLeaseAdvanceMs {
			r.tick(maxLeaseAdvanceMs)
		}
		r.tick(ms)
	}
	advance(registry.SessionTTLMs - 1)
	r.done(r.command(in(1, 1, note("p", `{}`, ""))))
	advance(registry.SessionTTLMs - 1)
	r.done(r.command(in(1, 1, note("p", `{}`, "")))) // a repeat is no write
	r.pass(1)
	r.refused(r.command(in(2, 1, note("p", `{}`, ""))), registry.CodeSessionExpired)
	// Time that nobody led does not count, nor does a wrong wall clock.
	r.must(&OpenSession{ID: sessionB})
	r.pass(10 * registry.SessionTTLMs)
	r.takeover(2)
	r.pass(10 * registry.SessionTTLMs)
	r.done(r.command(in(1, 1, note("p", `{}`, ""), sessionB)))
}

func TestAnEntryEndsABoundedNumberOfSessions(t *testing.T) {
	r := newSessionRig(t)
	for i := range 2*maxSessionsEnded + 9 {
		r.must(&OpenSession{ID: SessionID{2, byte(i)}})
	}
	r.m.state.LeaseTimeMs += registry.SessionTTLMs
	for _, left := range []int{maxSessionsEnded + 10, 10, 0} {
		// One that is over is over, removed or not.
		r.refused(r.command(in(1, 1, note("p", `{}`, ""), SessionID{2, 2*maxSessionsEnded + 8})), registry.CodeSessionExpired)
		want(t, "sessions left", r.m.state.sessions.rows.Len(), left)
	}
}

func TestTheBoundsOfSessions(t *testing.T) {
	overloaded := func(result Result, field string, limit uint64) {
		t.Helper()
		if e := result.Refusal; e == nil || e.Code != registry.CodeOverloaded || e.Fields.Field != field || *e.Fields.Limit != limit || e.Fields.RetryAfterMs == nil {
			t.Errorf("%+v, want %s over %d", e, field, limit)
		}
	}
	t.Run("answers of one session", func(t *testing.T) {
		r := newSessionRig(t)
		full := uint64(registry.MaxSessionAnswers)
		for i := range full {
			r.done(r.command(in(i+1, 1, note("p", `{}`, ""))))
		}
		overloaded(r.command(in(full+1, 1, note("p", `{}`, ""))), "session.answers", full)
		want(t, "events: a write whose answer could not be kept was applied", uint64(r.events("p")), full)
		r.done(r.command(in(1, 1, note("p", `{}`, "")))) // a kept answer needs no room
		r.done(r.command(in(full+1, 2, note("p", `{}`, ""))))
	})
	t.Run("bytes of one session", func(t *testing.T) {
		r := newSessionRig(t)
		row, _ := r.m.state.sessions.rows.Get(string(sessionA[:]))
		large := *row
		large.keep(1, make([]byte, registry.MaxSessionAnswerBytes), 0)
		r.m.state.sessions.put(&large)
		overloaded(r.command(in(2, 1, note("p", `{}`, ""))), "session.answer_bytes", registry.MaxSessionAnswerBytes)
		r.done(r.command(in(2, 2, note("p", `{}`, ""))))
	})
	t.Run("bytes of all sessions", func(t *testing.T) {
		r := newSessionRig(t)
		r.m.state.sessions.all.bytes += registry.MaxAnswerBytes
		overloaded(r.m.state.apply(in(2, 1, note("p", `{}`, ""))), "answer_bytes", registry.MaxAnswerBytes)
	})
}

// TestAFloodOfSessionsReplacesItself: a session that is in use outlives any number
// of new ones.
func TestAFloodOfSessionsReplacesItself(t *testing.T) {
	slowtest.Mark(t)
	r := newSessionRig(t)
	r.done(r.command(in(1, 1, note("p", `{}`, ""))))
	number := 0
	open := func() (SessionID, Result) {
		number++
		id := SessionID{3, byte(number >> 16), byte(number >> 8), byte(number)}
		return id, r.m.state.apply(Command{Body: &OpenSession{ID: id}})
	}
	first, _ := open()
	for r.m.state.sessions.rows.Len() < registry.MaxSessions {
		open()
	}
	second, result := open()
	r.done(result)
	want(t, "sessions", r.m.state.sessions.rows.Len(), registry.MaxSessions)
	if _, ok := r.m.state.liveSession(first); ok {
		t.Error("the oldest session without a write is still there")
	}
	r.done(r.command(in(1, 1, note("p", `{}`, ""), second)))
	for range registry.MaxSessions {
		if _, result := open(); result.Refusal != nil {
			t.Fatal(result.Refusal)
		}
	}
	r.done(r.command(in(2, 1, note("p", `{}`, ""))))

	// All are in use: nobody is pushed out before he was idle for a while.
	copyTree(r.m.state.sessions.all.unused).Scan(func(end sessionEnd) bool {
		row, _ := r.m.state.sessions.rows.Get(string(end.id[:]))
		used := *row
		used.Floor = 2
		r.m.state.sessions.put(&used)
		return true
	})
	_, result = open()
	if e := result.Refusal; e == nil || e.Code != registry.CodeOverloaded || e.Fields.Field != "sessions" || *e.Fields.Limit != registry.MaxSessions {
		t.Errorf("%+v", result.Refusal)
	}
	r.m.state.LeaseTimeMs += registry.SessionKeptMs
	r.done(r.command(in(3, 1, note("p", `{}`, ""))))
	_, result = open()
	r.done(result)
	r.done(r.command(in(4, 1, note("p", `{}`, ""))))

	restored(t, write(t, r.m.Snapshot()))
}

// TestACallerReplacesSessionsOfItsOwn: in a cluster with certificates nobody else
// pays for what one caller opens.
func TestACallerReplacesSessionsOfItsOwn(t *testing.T) {
	r := newRig(t)
	number := 0
	open := func(caller string) SessionID {
		number++
		id := SessionID{3, byte(number >> 8), byte(number)}
		r.done(r.m.state.apply(Command{Caller: &Caller{Name: caller}, Body: &OpenSession{ID: id}}))
		return id
	}
	other, first := open("b"), open("a")
	for range registry.MaxSessionsOfCaller {
		open("a")
	}
	want(t, "sessions", r.m.state.sessions.rows.Len(), registry.MaxSessionsOfCaller+1)
	if _, ok := r.m.state.liveSession(first); ok {
		t.Error("the caller's oldest session is still there")
	}
	if _, ok := r.m.state.liveSession(other); !ok {
		t.Error("the session of another caller is gone")
	}
	r.m.state.sessions.ofOwner["b"].bytes += registry.MaxAnswerBytesOfCaller
	write := in(1, 1, &SettleWrite{}, other)
	write.Caller = &Caller{Name: "b"}
	if e := r.m.state.apply(write).Refusal; e == nil || e.Fields.Field != "answer_bytes" || *e.Fields.Limit != registry.MaxAnswerBytesOfCaller {
		t.Errorf("%+v", e)
	}
}
