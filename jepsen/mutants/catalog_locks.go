package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofLocks returns the mutants of the queue, slots and temporary locks.
func ofLocks() []Mutant {
	mutant := func(name, breaks, file, old, new string, each time.Duration, broken check.Sentence) Mutant {
		run := Run{"locks", "none", each, []check.Sentence{broken}}
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: run}
	}
	const queues = "internal/lockqueue/queues.go"
	return []Mutant{
		mutant("newest_first", "the queue of a lock serves its newest waiter first",
			"internal/lockqueue/turns.go", "for _, w := range q.waiters {\n\t\tif w.turn != nil", "for i := range q.waiters {\n\t\tw := q.waiters[len(q.waiters)-1-i]\n\t\tif w.turn != nil",
			10*time.Second, check.WaitersKeepOrder),
		mutant("place_dropped", "the leader keeps no place for a waiter between two calls",
			queues, "case call.KeepPlace && call.noPlace == nil:", "case false:",
			10*time.Second, check.WaitersKeepOrder),
		mutant("extra_slot", "a semaphore has one slot too many",
			queues, "ids: rules.LockIDs(name, slots)", "ids: rules.LockIDs(name, slots+min(slots, 1))",
			5*time.Second, check.SlotsLimitHolders),
		mutant("held_deleted", "a temporary lock is deleted while it is held, and a waiter creates it again",
			"fsm/temporary_lock.go", "case p == nil || !p.temporary() || p.leased():", "case p != nil && p.temporary() && p.leased():\n\t\treturn moment{1, p.id}\n\tcase p == nil || !p.temporary():",
			5*time.Second, check.TrustEndsFirst),
		mutant("token_reset", "a temporary lock counts its own fencing tokens, which its deletion resets",
			"fsm/lease.go", "\tp.fencing = s.Fencing\n", "\tp.fencing++\n\tif !p.temporary() {\n\t\tp.fencing = s.Fencing\n\t}\n",
			15*time.Second, check.TokensOutliveLocks),
	}
}
