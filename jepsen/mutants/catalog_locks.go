package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// The leader's queue applies the state machine's own rule, so a mutant of that rule admits an extra holder.
const lockBound, smallestBound, ownBound = "fsm/lock_bound.go", "h.bound = smallerBound(h.bound, bound)", "h.bound = bound"

// lockRules returns the mutants of the state machine's rules for locks (spec 20). The queue makes no claim
// that would break a bound, and so hides most of them from a run.
func lockRules() []Mutant {
	const lock, model = "fsm/lock.go", "TestLockBoundsAgreeWithTheModel"
	return []Mutant{
		rule("own_bound_only", "the state machine checks only a claim's own bound", lockBound, smallestBound, ownBound, model),
		rule("bound_unchecked", "the state machine leaves the bound to the leader's queue", lockBound, "case holders.Admits(bound):", "case true:", model),
		rule("expired_fence", "the fence of an expired slot passes beside the name's next holder", lockBound, "case other.lock:", "case false:", model),
		rule("held_finished", "any caller can finish a held lock", lock, "c.Fence != nil || !s.isHeldLock(p)", "true", model),
	}
}

// ofLocks returns the mutants of the queue, slots and temporary locks.
func ofLocks() []Mutant {
	mutant := func(name, breaks, file, old, new string, each time.Duration, broken check.Sentence) Mutant {
		run := Run{"locks", "none", each, []check.Sentence{broken}}
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: run}
	}
	const queues, turns = "internal/lockqueue/queues.go", "internal/lockqueue/turns.go"
	return []Mutant{
		mutant("newest_first", "the queue of a lock serves its newest waiter first",
			turns, "for _, w := range q.waiters {\n\t\tif w.turn != nil", "for i := range q.waiters {\n\t\tw := q.waiters[len(q.waiters)-1-i]\n\t\tif w.turn != nil",
			10*time.Second, check.WaitersKeepOrder),
		mutant("place_dropped", "the leader keeps no place for a waiter between two calls",
			queues, "case call.KeepPlace && call.noPlace == nil:", "case false:",
			10*time.Second, check.WaitersKeepOrder),
		mutant("blocked_overtaken", "a waiter that a bound keeps out is overtaken by those that fit",
			turns, "if w.turn != nil && w.turn.takes {", `if w.turn != nil && w.turn.takes || locks.freeFor(w.id.slots) == "" {`,
			10*time.Second, check.WaitersKeepOrder),
		mutant("extra_holder", "a name admits one holder too many",
			lockBound, "h.count <= h.bound", "h.count <= h.bound+1",
			5*time.Second, check.SlotsLimitHolders),
		mutant("bounds_ignored", "a claim ignores the bounds of the name's other holders",
			lockBound, smallestBound, ownBound,
			5*time.Second, check.SlotsLimitHolders),
		mutant("held_deleted", "a temporary lock is deleted while it is held, and a waiter creates it again",
			"fsm/temporary_lock.go", "case p == nil || !p.temporary() || p.leased():", "case p != nil && p.temporary() && p.leased():\n\t\treturn moment{1, p.id}\n\tcase p == nil || !p.temporary():",
			5*time.Second, check.TrustEndsFirst),
		mutant("token_reset", "a temporary lock counts its own fencing tokens, which its deletion resets",
			"fsm/lease.go", "\tp.fencing = s.Fencing\n", "\tp.fencing++\n\tif !p.temporary() {\n\t\tp.fencing = s.Fencing\n\t}\n",
			15*time.Second, check.TokensOutliveLocks),
	}
}
