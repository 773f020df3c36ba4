package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestWhoSawLostWritesIsServedOnceTheLossIsAccepted: two states grow out of one, and
// only the other one goes on.
func TestWhoSawLostWritesIsServedOnceTheLossIsAccepted(t *testing.T) {
	r := newHistoryRig(t)
	r.register("p", registry.FencingOptional)
	common := r.position()
	lost := r.with(t, restored(t, write(t, r.m.Snapshot())))
	lost.register("q", registry.FencingOptional)
	lost.register("s", registry.FencingOptional)
	seen := lost.position()
	r.takeOver(2, 20)
	r.register("q", registry.FencingOptional)
	lacks := func(name string, p Position, expected bool) {
		t.Helper()
		r.m.Read(func(v View) { want(t, name, v.Lacks(p.Revision, p.Word), expected) })
	}
	lacks("what both had", common, false)
	lacks("what is lost", seen, true)
	lacks("what is of format 1", Position{Revision: 1 << 40}, false)

	const first = 1 << 40
	r.must(&AcceptLoss{First: first})
	want(t, "revision", r.position().Revision, first)
	want(t, "fencing token", r.position().Fencing, first)
	lacks("what is lost, afterwards", seen, false)
	lacks("the greatest that the lost history can have given", Position{Revision: first, Word: seen.Word}, false)
	lacks("what another history has that began afterwards", Position{Revision: first + 1, Word: seen.Word}, true)
	r.register("t", registry.FencingOptional)
	lacks("itself", r.position(), false)

	r = r.with(t, restored(t, write(t, r.m.Snapshot())))
	lacks("what is lost, in a restored state", seen, false)
	r.must(&AcceptLoss{First: 5})
	if at := r.position(); at.Revision != first+1 || at.Fencing != first {
		t.Errorf("a lower first number took the state to %+v", at)
	}
}
