package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestTheOrderOfRefusals: of all that is wrong with an append, the first in
// the contract's order is the answer. Every case is wrong in its own way and in
// all later ones.
// Covers G8.
func TestTheOrderOfRefusals(t *testing.T) {
	const unknown, mismatch, fenced, conflict, carried, terminal = 0, 1, 2, 3, 4, 5
	for first, code := range []registry.Code{
		unknown: registry.CodeNotFound, mismatch: 0, fenced: registry.CodeFenced, conflict: registry.CodeReplayConflict,
		carried: registry.CodePayloadRejected, terminal: registry.CodeTerminal,
	} {
		t.Run(fmt.Sprintf("%v comes before what follows it", code), func(t *testing.T) {
			r := newRig(t)
			life := r.register("p", registry.FencingOptional)
			r.must(note("p", `"first"`, "key"))
			r.must(completion("p", success("1")))
			body := ending("p", "done", `2`, "free", success("2"))
			c := Command{Body: body, Life: &life}
			if first <= carried {
				body.Terminal, body.Refusal = nil, noteRefused("p", "", "").Refusal
			}
			if first <= conflict {
				body.Replay.Key = "key"
			}
			if first <= fenced {
				c.Fence = &registry.Fence{LeaseToken: "x"}
			}
			if first <= mismatch {
				c.Life = new(life + 1)
			}
			if first <= unknown {
				body.ProcessID, c.Life = "none", new(uint64)
			}
			rows := r.hashOfRows()
			result := r.command(c)
			want(t, "life mismatch", result.LifeMismatch, first == mismatch)
			if first != mismatch {
				r.refused(result, code)
			}
			want(t, "rows", r.hashOfRows(), rows)
		})
	}
}

// Covers G8.
func TestAReplayComesBeforeEverythingButTheFence(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	first := r.must(note("p", `{"n":1}`, "key")).Event
	r.must(completion("p", success("1")))
	r.pass(500)
	// The leader of today would refuse the event: its schema may have another
	// meaning to a newer library, and the process has ended.
	again := r.must(noteRefused("p", `{"n":1}`, "key"))
	want(t, "the event", again.Event, first)
	want(t, "updated at", again.Process.updatedAtMs, 10_000)
	f := r.refused(r.do(note("p", `{"n":2}`, "key")), registry.CodeReplayConflict).Fields
	want(t, "the key in conflict", f.ReplayKey, "key")
}

// TestAReplayRepairsAStatusThatWasLost: no command of today leads to one, but the
// contract provides for it.
func TestAReplayRepairsAStatusThatWasLost(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	end := ending("p", "done", "1", "k", success("1"))
	r.must(end)
	old, _ := r.m.state.processes.Get("p")
	lost := *old
	lost.wait, lost.terminal = &registry.WaitState{}, nil
	r.m.state.put(old, &lost)
	r.pass(500)
	record := r.must(end).Process.Record()
	if record.Status.State != registry.StateCompleted || record.Wait != nil || record.UpdatedAtMs != 10_000 || record.Revision != r.position().Revision {
		t.Errorf("%+v", record)
	}
}

// wakingRig has the process p whose events 2, 3, 5 and 6 carry wakes.
func wakingRig(t testing.TB) *rig {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	for i, body := range []func(string, string, string) *AppendEvent{note, waking, waking, note, waking, waking} {
		r.must(body("p", fmt.Sprint(i), ""))
	}
	return r
}
