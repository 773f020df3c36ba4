package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps the waiting steps in order, and finds those that have room. See spec 13.4.

// starvingMoves is how often a waiter changes keys before it claims its room under all of them.
const starvingMoves = 3

type queueType uint8

const (
	queueOfLane      queueType = 1
	queueOfBudget    queueType = 2
	queueOfKey       queueType = 3
	queueOfBorrowers queueType = 4
	// queueOfLoan blocks nothing. It finds the lanes that can borrow a slot.
	queueOfLoan queueType = 5
	// queueOfOvertakers blocks nothing. It finds the waiters of a budget that do not wait for their turn.
	queueOfOvertakers queueType = 6
)

// queueID names a queue of waiters. The zero value is none.
type queueID struct {
	Type   queueType `codec:"1,omitempty,format=4"`
	Name   string    `codec:"2,omitempty,format=4"`
	Budget uint64    `codec:"3,omitempty,format=4"`
}

func (a queueID) compare(b queueID) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), strings.Compare(a.Name, b.Name), cmp.Compare(a.Budget, b.Budget))
}

func (a queueID) ofKey() bool { return a.Type == queueOfKey || a.Type == queueOfBorrowers }

func budgetQueue(id uint64) queueID { return queueID{Type: queueOfBudget, Budget: id} }

func overtakersOf(id uint64) queueID { return queueID{Type: queueOfOvertakers, Budget: id} }

// lane returns the lane of a permit that has keys. Keys have no control characters.
func (w *permit) lane() queueID {
	name := strings.Join(slices.Sorted(slices.Values(w.LimitKeys)), "\x00")
	if slices.Max(w.Lenders) > 0 {
		for _, lender := range w.Lenders {
			name += "\x00" + strconv.FormatUint(lender, 10)
		}
		name += "\x00" + strconv.FormatUint(w.Fencing, 10)
	}
	return queueID{Type: queueOfLane, Name: name}
}

func (w *permit) starving() bool { return w.Moves >= starvingMoves && w.Queue.ofKey() }

// queued is a waiter's entry in a queue.
type queued struct {
	queue queueID
	place uint64
	*permit
}

func (a queued) before(b queued) bool {
	return cmp.Or(a.queue.compare(b.queue), cmp.Compare(a.place, b.place)) < 0
}

// opening is a queue to review, with the turn of its first waiter, so that the oldest goes first.
type opening struct {
	Turn  uint64  `codec:"1,omitempty,format=4"`
	Queue queueID `codec:"2,omitempty,format=4"`
}

func (a opening) before(b opening) bool {
	return cmp.Or(cmp.Compare(a.Turn, b.Turn), a.Queue.compare(b.Queue)) < 0
}

// permitQueues indexes the waiters.
type permitQueues struct {
	// queues has each waiter in the queue that blocks it, and in its lane unless a budget does.
	queues tree[queued]
	// starving has the starving waiters in the queues of all keys that they claim.
	starving tree[queued]
	// opened has the queues whose first waiter may have room. It is stored, because one entry reviews
	// only some of them.
	opened tree[opening]
	// reviewed counts the waiters that the current entry has examined.
	reviewed int
}

func newPermitQueues() permitQueues {
	return permitQueues{queues: newTree(queued.before), starving: newTree(queued.before), opened: newTree(opening.before)}
}

func (t *permitQueues) countWaiter(w *permit, sign int) {
	if w.Queue.Type != queueOfLane {
		setMember(t.queues, queued{w.Queue, w.Turn, w}, sign)
		t.open(w.Queue)
	}
	if w.Queue.Type == queueOfBudget && w.cannotQueue() {
		setMember(t.queues, queued{overtakersOf(w.Queue.Budget), w.Turn, w}, sign)
	}
	if w.Queue.Type != queueOfBudget && len(w.LimitKeys) > 0 {
		lane := w.lane()
		setMember(t.queues, queued{lane, w.Ticket, w}, sign)
		t.open(lane)
		for i, lender := range w.Lenders {
			if lender != 0 {
				setMember(t.queues, queued{queueID{Type: queueOfLoan, Name: w.loan(i).prefix() + lane.Name}, w.Ticket, w}, sign)
			}
		}
	}
	for i, key := range w.LimitKeys {
		if w.starving() && w.Lenders[i] == 0 {
			setMember(t.starving, queued{queueID{Type: queueOfKey, Name: key}, w.Turn, w}, sign)
		}
	}
}

func firstIn(index tree[queued], queue queueID) (first *permit) {
	concrete(index).Ascend(queued{queue: queue}, func(entry queued) bool {
		if entry.queue == queue {
			first = entry.permit
		}
		return false
	})
	return first
}

// first returns the oldest waiter of a queue, or nil.
func (t *permitQueues) first(queue queueID) *permit { return firstIn(t.queues, queue) }

// open has a queue reviewed.
func (t *permitQueues) open(queue queueID) {
	if first := t.first(queue); first != nil {
		t.opened.Set(opening{first.Turn, queue})
	}
}

func (t *permitQueues) openKey(name string) {
	t.open(queueID{Type: queueOfKey, Name: name})
	t.open(queueID{Type: queueOfBorrowers, Name: name})
}

// openBorrowers opens the lanes that can borrow a slot.
func (t *permitQueues) openBorrowers(of loan) {
	t.eachQueue(queueOfLoan, of.prefix(), func(queue queueID) bool {
		t.open(t.first(queue).lane())
		return true
	})
}

func (t *permitQueues) openAll(of queueType, prefix string) {
	t.eachQueue(of, prefix, func(queue queueID) bool {
		t.open(queue)
		return true
	})
}

// eachQueue visits the queues of a type whose names begin with a prefix, until visit returns false.
func (t *permitQueues) eachQueue(of queueType, prefix string, visit func(queueID) bool) {
	for next, found := (queued{queue: queueID{Type: of, Name: prefix}}), true; found; next.place = never {
		found = false
		concrete(t.queues).Ascend(next, func(entry queued) bool {
			next.queue = entry.queue
			found = entry.queue.Type == of && strings.HasPrefix(entry.queue.Name, prefix)
			return false
		})
		found = found && visit(next.queue)
	}
}

// blocker returns the queue in which a permit has to wait, or none if it has room. A permit that was
// held does not wait for its turn again.
func (s *state) blocker(w *permit, wasHeld bool) queueID {
	// A waiter stays where it is, or all would move whenever another key fills up.
	if i := slices.Index(w.LimitKeys, w.Queue.Name); i >= 0 && w.Queue.ofKey() && s.lines.keyBlocks(w, i, wasHeld) {
		return s.lines.permits.keyQueue(w, i)
	}
	for _, id := range w.Budgets {
		if s.budgetBlocks(w, id, wasHeld) {
			return budgetQueue(id)
		}
	}
	if len(w.LimitKeys) > 0 && !wasHeld {
		lane := w.lane()
		if first := s.lines.permits.first(lane); first != nil && first.Ticket < w.Ticket {
			return lane
		}
	}
	for i := range w.LimitKeys {
		if s.lines.keyBlocks(w, i, wasHeld) {
			return s.lines.permits.keyQueue(w, i)
		}
	}
	return queueID{}
}

// waitingIn returns a copy of a permit that waits in a queue.
func (s *state) waitingIn(w *permit, queue queueID) *permit {
	next := w.as(permitWaiting)
	next.Queue = queue
	if w.Queue.ofKey() && queue.ofKey() && w.Queue.Name != queue.Name {
		next.Moves = min(w.Moves+1, starvingMoves)
	}
	if slices.ContainsFunc(w.LimitKeys, s.lines.stops) {
		next.Moves = 0
	}
	return next
}

func (s *state) nextTicket() uint64 {
	s.LastTicket = max(s.LastTicket, jobLender) + 1
	return s.LastTicket
}

// reviewPermits follows each command. It applies what the command means for permits, and examines the
// first waiters of the queues that it has opened.
func (s *state) reviewPermits() {
	s.applyPermitEvents()
	t := s.lines.permits
	for ; t.opened.Len() > 0 && t.reviewed < maxDueSteps; t.reviewed++ {
		next, _ := t.opened.Min()
		t.opened.Delete(next)
		if next.Queue.ofKey() && s.lines.stops(next.Queue.Name) {
			s.dropClaims(next.Queue.Name)
		}
		// A change of the first waiter has opened the queue again.
		if w := t.first(next.Queue); w != nil && w.Turn == next.Turn {
			s.reviewWaiter(w)
		}
		if next.Queue.Type == queueOfBudget {
			s.reviewOvertakers(next.Queue.Budget)
		}
	}
}

// reviewOvertakers lets a step that cannot queue leave the queue of a budget once that has room for it. The
// first waiter may need the very reservation that the step's outer step keeps. A step that leaves opens the
// queue again, for the next one.
func (s *state) reviewOvertakers(id uint64) {
	var found *permit
	queue, examined := overtakersOf(id), 0
	concrete(s.lines.permits.queues).Ascend(queued{queue: queue}, func(entry queued) bool {
		if entry.queue == queue && !s.budgetBlocks(entry.permit, id, false) {
			found = entry.permit
		}
		examined++
		return entry.queue == queue && found == nil && examined < maxPermitsExamined
	})
	if found != nil {
		s.reviewWaiter(found)
	}
}

// dropClaims keeps the waiters of a paused key from holding up their other keys.
func (s *state) dropClaims(key string) {
	queue := queueID{Type: queueOfKey, Name: key}
	for w := firstIn(s.lines.permits.starving, queue); w != nil; w = firstIn(s.lines.permits.starving, queue) {
		s.lines.putPermit(w, s.waitingIn(w, w.Queue))
	}
}

func (s *state) reviewWaiter(old *permit) {
	l, w := s.lines, old
	if code, _ := s.denial(w); code != "" {
		l.putPermit(old, w.as(permitDormant))
		s.notifyWaiter(w)
		return
	}
	if w.Queue.Type == queueOfLane && l.turnKey(w.LimitKeys) != "" {
		w = new(*old)
		w.Turn = s.nextTicket()
	}
	switch queue := s.blocker(w, false); queue {
	case old.Queue:
	case queueID{}:
		s.hold(old, w)
	default:
		l.putPermit(old, s.waitingIn(w, queue))
	}
}

// notifyWaiter has the job of a permit ask again.
func (s *state) notifyWaiter(w *permit) {
	if w.Suspended {
		s.wakeForPermit(w.ProcessID)
	} else {
		s.lines.gained = append(s.lines.gained, rules.PermitTopic(w.ProcessID))
	}
}

func (p *process) awaitsPermits() bool {
	return p != nil && p.ran != nil && p.ran.Parked != nil && p.ran.Parked.Permits
}

func (s *state) wakeForPermit(id string) {
	old, _ := s.processes.Get(id)
	if !old.awaitsPermits() {
		return
	}
	p := *old
	if p.ran.NotBeforeMs > 0 { // it may be a backoff, which the next attempt must not take to be waived
		p.wakeLate(new(registry.LateCall))
	} else {
		p.wake()
	}
	s.put(old, &p)
}
