package lockqueue

import (
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
)

// locks has the lock and the slots of one queue, as the next command of the entry would find them.
type locks struct {
	plan  *plan
	queue *queue
	// released is the ID of a lock that the entry has just released.
	released string
	// holders has the bounds of the leases by process ID. It includes the waiters that get a lease in
	// this entry, or have one kept for them.
	holders map[string]uint32
	// states caches the reads of the state machine.
	states map[string]fsm.LeaseState
}

func (p *plan) locksOf(q *queue, released string) *locks {
	holders := p.view.BoundsAt(q.name, p.stampMs)
	delete(holders, released)
	maps.Copy(holders, q.granting)
	return &locks{plan: p, queue: q, released: released, holders: holders, states: make(map[string]fsm.LeaseState)}
}

func (l *locks) state(id string) fsm.LeaseState {
	state, known := l.states[id]
	if !known {
		state = l.plan.view.LeaseAt(id, l.plan.stampMs)
		if id == l.released {
			state.Live = nil
		}
		l.states[id] = state
	}
	return state
}

// anyFinished reports whether the lock or a slot has finished, so that some waiters may have to fail.
func (l *locks) anyFinished() bool {
	q := l.queue
	finished := func(id string) bool { return l.state(id).State.Terminal() }
	wantsLock := func(w *waiter) bool { return w.id.slots == 0 }
	return slices.ContainsFunc(q.slotIDs, finished) || finished(q.name) && slices.ContainsFunc(q.waiters, wantsLock)
}

// freeFor returns the process that a waiter for so many slots could claim now, or "".
func (l *locks) freeFor(slots uint32) string {
	if l.plan.view.LocksDelayedAt(l.plan.stampMs) || !l.admits(slots, "") {
		return ""
	}
	for _, id := range l.queue.idsFor(slots) {
		if _, held := l.holders[id]; !held && !l.plan.claimed[id] && l.state(id).Live == nil {
			return id
		}
	}
	return ""
}

// take counts the process that freeFor returns as held, and returns it.
func (l *locks) take(slots uint32) string {
	id := l.freeFor(slots)
	l.holders[id] = max(1, slots)
	return id
}

// admits reports whether a waiter for so many slots fits beside the holders, except that of the process own.
func (l *locks) admits(slots uint32, own string) bool {
	var others fsm.Holders
	for id, bound := range l.holders {
		if id != own {
			others.Add(bound)
		}
	}
	return others.Admits(max(1, slots))
}
