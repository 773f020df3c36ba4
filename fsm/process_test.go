package fsm

import (
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// Covers G9.
func TestACommandDecidedAgainstAnotherLifeChangesNothing(t *testing.T) {
	r := newRig(t)
	life := r.register("p", registry.FencingOptional)
	for _, c := range []struct {
		name     string
		id       string
		life     *uint64
		mismatch bool
	}{
		{"the life that stands", "p", &life, false},
		{"another life", "p", new(life + 1), true},
		{"decided while there was none", "p", new(uint64), true},
		{"gone since it was decided", "q", &life, true},
		{"still none", "q", new(uint64), false},
		{"a decision that does not depend on it", "p", nil, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			rows := r.hashOfRows()
			// The fence is wrong as well: whatever it was decided by comes first.
			result := r.command(Command{Body: note(c.id, "1", ""), Life: c.life, Fence: &registry.Fence{LeaseToken: "x"}})
			want(t, "life mismatch", result.LifeMismatch, c.mismatch)
			want(t, "refused", result.Refusal != nil, !c.mismatch)
			want(t, "rows", r.hashOfRows(), rows)
		})
	}
}

// fencedWrites are the writes that look at a fence, and whether a process that
// requires fencing demands one of them.
var fencedWrites = []struct {
	name     string
	body     func() Body
	required bool
}{
	{"a completion", func() Body { return completion("p", success("1")) }, true},
	{"a terminal event", func() Body { return ending("p", "done", `1`, "k", success("1")) }, true},
	{"a terminal event that the leader refused", func() Body {
		body := noteRefused("p", `1`, "k")
		body.TerminalType = true
		return body
	}, true},
	{"first_started", func() Body { return started("p", "w") }, true},
	{"a wait", func() Body { return waitFor("p", "go") }, true},
	{"the end of a wait", func() Body { return &ClearProcessWait{ProcessID: "p"} }, true},
	{"a plain event", func() Body { return note("p", `1`, "k") }, false},
	{"an external ref", func() Body { return externalRef("p", registry.ProcessExternalRef{Backend: "b", ID: "x"}) }, false},
	{"an abandon request", func() Body { return abandonRequest("p", "r") }, false},
}

// TestFence is A2: every fence with every write, where fencing is required and
// where it is not.
// Covers G2.
func TestFence(t *testing.T) {
	good := func(l *registry.ProcessLease) *registry.Fence { return l.Fence() }
	fence := func(token string, fencing uint64) func(*registry.ProcessLease) *registry.Fence {
		return func(*registry.ProcessLease) *registry.Fence {
			return &registry.Fence{LeaseToken: token, FencingToken: fencing}
		}
	}
	nothing := func(*rig) {}
	releases := func(r *rig) { r.must(release("p", "mine")) }
	for _, c := range []struct {
		name   string
		fence  func(*registry.ProcessLease) *registry.Fence
		before func(*rig)
		passes bool
		// current is the fencing token that the refusal names.
		current uint64
	}{
		{"the fence of the live lease passes", good, nothing, true, 1},
		{"the fence of an expired lease that nobody superseded passes", good, func(r *rig) { r.tick(1500) }, true, 1},
		{"the fence of a renewed lease passes", good, func(r *rig) { r.must(claim("p", 9000, "mine")) }, true, 1},
		{"the fence passes in the next term", good, func(r *rig) { r.takeover(2) }, true, 1},
		{"the fence of a released lease fails", good, releases, false, 1},
		{"the fence of a superseded lease fails", good, func(r *rig) { r.pass(1500); r.must(claim("p", 1000, "other")) }, false, 2},
		{"a lower fencing token fails", fence("mine", 0), nothing, false, 1},
		{"a higher fencing token fails", fence("mine", 2), nothing, false, 1},
		{"another lease token fails", fence("other", 1), nothing, false, 1},
		{"the fence of a released lease with empty token fails", fence("", 1), releases, false, 1},
		{"no fence passes only where none is required", func(*registry.ProcessLease) *registry.Fence { return nil }, nothing, true, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, w := range fencedWrites {
				for _, mode := range []registry.FencingMode{registry.FencingOptional, registry.FencingRequired} {
					r := newRig(t)
					r.register("p", mode)
					lease := r.must(claim("p", 1000, "mine")).Lease
					c.before(r)
					rows, f := r.hashOfRows(), c.fence(lease)
					refusal := r.fenced(w.body(), f).Refusal
					fenced := refusal != nil && refusal.Code == registry.CodeFenced
					if passes := c.passes && (f != nil || !w.required || mode == registry.FencingOptional); fenced == passes {
						t.Errorf("%s with fencing %v: %v", w.name, mode, refusal)
					}
					if fenced && (*refusal.Fields.FencingToken != c.current || refusal.Fields.ProcessID != "p" || !refusal.Definite() || r.hashOfRows() != rows) {
						t.Errorf("%s with fencing %v changed something, or says %+v: the fencing token is %d", w.name, mode, refusal.Fields, c.current)
					}
				}
			}
		})
	}
}

// TestAStaleOwnerIsStopped is the sentence that the whole registry serves.
// Covers G2.
func TestAStaleOwnerIsStopped(t *testing.T) {
	r := newRig(t)
	r.register("p", registry.FencingOptional)
	stale := r.must(claim("p", 1000, "stale")).Lease.Fence()
	r.pass(1500)
	fresh := r.must(claim("p", 1000, "fresh")).Lease.Fence()
	r.refused(r.fenced(note("p", `"half done"`, ""), stale), registry.CodeFenced)
	r.refused(r.fenced(completion("p", success(`"stale"`)), stale), registry.CodeFenced)
	done := r.done(r.fenced(completion("p", success(`"fresh"`)), fresh)).Process
	want(t, "output", string(done.status().AwaitOutput.Value), `"fresh"`)
	// Not even what would be a repeat gets past the fence.
	r.refused(r.fenced(completion("p", success(`"fresh"`)), stale), registry.CodeFenced)
	r.done(r.fenced(completion("p", success(`"fresh"`)), fresh))
}

// TestProcessesShareWhatTheyHaveInCommon: a million of them would take twice the
// memory otherwise.
func TestProcessesShareWhatTheyHaveInCommon(t *testing.T) {
	r := newRig(t)
	for i, id := range []string{"a", "b"} {
		body := work(id, "mail", registry.Rerunnable)
		body.Registration.Input.Metadata = registry.JSON(fmt.Sprint(i))
		body.Registration.Identity.Label = &id
		body.Registration.Policy.Labels = []registry.Label{{Key: "id", Value: id}}
		r.must(body)
	}
	share := func() bool {
		a, _ := r.m.state.processes.Get("a")
		b, _ := r.m.state.processes.Get("b")
		return a.common == b.common
	}
	want(t, "they share", share(), true)
	b := dump(r.m.Process("b"))
	r.must(&UpdateProcess{ProcessID: "a", Policy: fullPolicy()})
	want(t, "they share after one has changed", share(), false)
	want(t, "the other one", dump(r.m.Process("b")), b)
}
