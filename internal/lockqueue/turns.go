package lockqueue

import (
	"cmp"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// TurnBytes is what a turn takes of an entry, without its strings. A turn has up to two commands.
	TurnBytes = 1024
	// rejectedDelayMs spaces the calls of a waiter whose claims keep failing, since each is a write.
	rejectedDelayMs = 50
)

// Turn is a call whose claim goes into the next entry.
type Turn struct {
	queues *Queues
	call   *Call
	id     string
	// takes is set if the claim is for a free lock, and creates if that lock is missing.
	takes, creates bool
	// marks is set if the storage format can record that the claim is for a lock.
	marks bool
	// err rejects the call without a write.
	err error
}

// Commands returns the claim, after the registration if the lock is missing. They are not a batch,
// because a retry under the same request ID must be the same command.
func (t *Turn) Commands() ([]fsm.Command, error) {
	claim := t.call.Claim
	body := *claim.Body.(*fsm.ClaimProcessLease)
	body.ProcessID = t.id
	if t.marks {
		body.Lock, body.Slots = true, t.call.Slots
	}
	claim.Body = &body
	if t.err != nil || !t.creates {
		return []fsm.Command{claim}, t.err
	}
	lock := rules.LockRegistration(t.id, t.call.Kind)
	if t.call.Slots > 0 {
		lock = rules.SlotRegistration(t.id, t.call.Kind)
	}
	complete := lock
	rules.CompleteRegistration(&complete)
	hash, err := complete.Hash()
	register := &fsm.RegisterProcess{Registration: lock, Hash: hash, Temporary: t.call.Temporary, Lock: t.marks}
	return []fsm.Command{{Body: register, Caller: claim.Caller}, claim}, err
}

// Fail finishes a turn whose commands were not applied.
func (t *Turn) Fail(err error) { t.finish(Outcome{Err: err}) }

// Applied finishes a turn with the results of its commands.
func (t *Turn) Applied(results []fsm.Result, entry *fsm.EntryResult) {
	outcome := Outcome{Result: results[len(results)-1], Entry: entry}
	if rejection := outcome.Result.Refusal; rejection != nil {
		outcome.Err = cmp.Or(results[0].Refusal, rejection) // a rejected registration is the cause
	}
	t.finish(outcome)
}

func (t *Turn) finish(outcome Outcome) {
	l, call, w := t.queues, t.call, t.call.waiter
	l.mu.Lock()
	defer l.unlock()
	w.turn = nil
	if t.takes {
		delete(l.claimed, t.id)
		delete(w.queue.granting, t.id)
	}
	granted := outcome.Err == nil && !outcome.Result.Busy
	if granted || outcome.Err != nil && !retry.Transient(outcome.Err) {
		call.KeepPlace = false
	}
	if granted && t.takes && l.config.Granted != nil {
		nowMs := l.config.NowMs()
		l.config.Granted(time.Duration(nowMs-min(nowMs, w.place/placesPerMs)) * time.Millisecond)
	}
	outcome.RetryAfterMs = rejectedDelayMs
	l.finish(call, outcome)
	for _, other := range w.calls { // their caller may be the holder now
		l.examineAgain(other)
	}
	l.touchProcess(t.id)
}

func (l *Queues) touchProcess(id string) {
	for _, q := range l.queuesOf(id) {
		l.touch(q)
	}
}

// Applied tells the queues and the observers what an entry has changed.
func (l *Queues) Applied(entry *fsm.EntryResult) {
	l.changes.add(entry.Holders)
	l.mu.Lock()
	defer l.unlock()
	if l.places == 0 {
		return
	}
	for i := range entry.Changes {
		l.touchProcess(entry.Changes[i].ProcessID)
	}
	for i := range entry.Holders {
		l.touchProcess(entry.Holders[i].ProcessID)
	}
}

// Turns returns the turns with which the next entry begins. They take about room bytes at most.
func (l *Queues) Turns(room int) []*Turn {
	return l.plan(room, func(p *plan) {
		for _, id := range p.view.DueAt(p.stampMs) {
			l.touchProcess(id)
		}
		for len(l.pending) > 0 && p.room > 0 {
			q := l.pending[0]
			l.pending[0], l.pending = nil, l.pending[1:]
			q.pending = false
			p.serve(q, "")
		}
	})
}

// TurnsAfter returns the turns that directly follow a release in its entry.
func (l *Queues) TurnsAfter(release *fsm.CompleteProcessLease, room int) []*Turn {
	return l.plan(room, func(p *plan) {
		for _, q := range l.queuesOf(release.ProcessID) {
			if held := p.view.LeaseAt(release.ProcessID, p.stampMs).Live; held != nil && held.LeaseToken == release.LeaseToken {
				p.serve(q, release.ProcessID)
			}
		}
	})
}

// plan collects turns for the next entry.
type plan struct {
	*Queues
	view    fsm.View
	stampMs uint64
	room    int
	turns   []*Turn
}

func (l *Queues) plan(room int, fill func(*plan)) []*Turn {
	if l.Waiters() == 0 {
		return nil
	}
	p := &plan{Queues: l, stampMs: l.config.NowMs(), room: room}
	l.config.Machine.Read(func(v fsm.View) {
		l.mu.Lock()
		defer l.unlock()
		p.view = v
		fill(p)
	})
	return p.turns
}

// serve gives the turns that have come in one queue. released is the ID of a lock that counts as free.
func (p *plan) serve(q *queue, released string) {
	locks := p.locksOf(q, released)
	if len(q.waiters) > 0 && locks.freeFor(q.waiters[0].id.slots) == "" {
		q.gap.close(true)
	}
	arrivals := q.arrivals
	q.arrivals = nil
	if locks.anyFinished() {
		arrivals = q.calls()
	}
	arrivals = p.examine(q, arrivals, locks)
	p.grantInOrder(q, locks)
	for _, call := range arrivals {
		call.waiter.waited = true
		switch {
		case !call.late || call.finished || call.inFlight():
		case p.room <= 0: // its turn may have come
			call.examined = false
			q.arrivals = append(q.arrivals, call)
		case call.mayUseGap() && locks.freeFor(call.Slots) != "":
			p.grant(call, locks, locks.take(call.Slots))
			if locks.freeFor(call.Slots) == "" {
				q.gap.close(call.triesOnce())
			}
		default:
			if call.triesOnce() {
				q.gap.noteDenial()
			}
			p.finish(call, Outcome{Err: call.noPlace})
		}
	}
	if p.room <= 0 {
		p.touch(q)
	}
}

func (q *queue) calls() (calls []*Call) {
	for _, w := range q.waiters {
		calls = append(calls, w.calls...)
	}
	return calls
}

func (call *Call) triesOnce() bool { return call.WaitMs == 0 && !call.KeepPlace && call.Place == 0 }

// mayUseGap reports whether a call that is about to give up gets the lock during a gap. A call that has
// waited does so only if it would overtake no other waiter.
func (call *Call) mayUseGap() bool {
	w := call.waiter
	return w.queue.gap.isOpen() && w.turn == nil && call.canceled() == nil && (call.triesOnce() || !call.KeepPlace && w.queue.waiters[0] == w)
}

// examine lets those of the new calls pass that need not wait, and returns the others. What it cannot
// decide yet is left for the next entry.
func (p *plan) examine(q *queue, arrivals []*Call, locks *locks) (waiting []*Call) {
	for _, call := range arrivals {
		switch {
		case call.finished:
		case call.waiter.turn != nil || p.room <= 0:
			call.examined = false
			q.arrivals = append(q.arrivals, call)
		case !p.bypass(call, locks):
			call.examined = true
			waiting = append(waiting, call)
		}
	}
	return waiting
}

// bypass gives a call its turn at once if that cannot take the lock from a waiter: the call has a cached
// response, it will be rejected, or its caller is the holder. A lost grant would otherwise wait for itself.
func (p *plan) bypass(call *Call, locks *locks) bool {
	ids, session, caller := call.waiter.queue.idsFor(call.Slots), call.Claim.Session, call.Caller
	if session != nil && p.view.Answered(session.ID, session.Sequence) || caller != nil && caller.TokenID != "" && !p.view.TokenValid(caller.TokenID, p.stampMs) {
		p.add(&Turn{call: call, id: ids[0]})
		return true
	}
	for _, id := range ids {
		lock, turn := locks.state(id), Turn{call: call, id: id}
		switch missing := lock.State == 0; {
		case missing && call.Register:
			continue
		case missing, !p.view.MayUse(caller, turn.id):
		case call.Slots > 0 && !lock.Slot:
			turn.err = registry.Errorf(registry.CodeAlreadyExists, registry.Fields{ProcessID: turn.id},
				"process `%s` exists, but is not a slot of the semaphore `%s`: use another name", turn.id, call.Name)
		case lock.Job && !call.AllowJob:
			turn.err = rules.ErrJobAsLock(turn.id, lock.State)
		case lock.State.Terminal():
		case lock.Live == nil || !lock.Live.Owner.SameIncarnation(call.Owner) || lock.Caller != call.waiter.id.caller:
			continue
		case !locks.admits(call.Slots, id): // it has reclaimed a slot beside more holders than it allows
			continue
		}
		p.add(new(turn))
		return true
	}
	return false
}

// grantInOrder gives the free locks to the first waiters. A waiter that is between two calls has one kept
// for it. One that must wait blocks those behind it, or a small bound would never be met.
func (p *plan) grantInOrder(q *queue, locks *locks) {
	for _, w := range q.waiters {
		if w.turn != nil && w.turn.takes {
			continue
		}
		if p.room <= 0 || locks.freeFor(w.id.slots) == "" {
			return
		}
		if left := q.gap.left(); left > 0 {
			p.reviewAfter(q, left)
			return
		}
		newest := w.readyCall()
		// The lock may have been replaced since the call was examined.
		ready := newest != nil && !p.bypass(newest, locks)
		if id := locks.take(w.id.slots); ready {
			p.grant(newest, locks, id)
		}
	}
}

// readyCall returns the call that gets the waiter's turn, or nil if none can take it now.
func (w *waiter) readyCall() *Call {
	if len(w.calls) == 0 || w.turn != nil || w.calls[len(w.calls)-1].canceled() != nil {
		return nil
	}
	return w.calls[len(w.calls)-1]
}

func (p *plan) grant(call *Call, locks *locks, id string) {
	q := call.waiter.queue
	if call.waiter.waited {
		q.gap.grants++
	}
	p.claimed[id], q.granting[id] = true, locks.holders[id]
	p.add(&Turn{call: call, id: id, takes: true, creates: locks.state(id).State == 0})
}

func (p *plan) add(turn *Turn) {
	call := turn.call
	turn.queues, call.waiter.turn = p.Queues, turn
	turn.marks = p.view.Position().Format >= fsm.LockFormat
	p.turns = append(p.turns, turn)
	live := &call.Owner.Liveness
	p.room -= TurnBytes + 2*len(turn.id) + len(call.Kind) + len(call.Owner.OwnerID) + len(call.Owner.IncarnationID)
	p.room -= len(live.HostID) + len(live.BootID) + len(live.ProcessStart)
}
