package fsm

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file holds the permits of steps, and everything that is derived from them. See spec 13 and ADR 0044.
//
//	          ┌────────── request ──────────┐
//	          │                             ▼
//	request ──┴► waiting ──► held ──────► running ──► settled, and deleted
//	                ▲          │  request   │
//	                │          ▼ lapse      ▼ end of the lease
//	                └────── dormant        cut

type permitState uint8

const (
	permitWaiting permitState = 1
	// permitHeld has capacity set aside until the step asks again.
	permitHeld permitState = 2
	// permitDormant has only its ticket.
	permitDormant permitState = 3
	permitRunning permitState = 4
	// permitCut has been charged. It remains for a late settlement, or because the step runs at most once.
	permitCut permitState = 5
)

// jobLender stands for the job in [permit.Lenders]. Tickets are greater.
const jobLender = 1

// permit is one run of a step, or a request for one. A stored permit is never changed.
type permit struct {
	ProcessID string `codec:"1,omitempty,format=4"`
	// Ticket identifies the permit, and orders its lane.
	Ticket uint64 `codec:"2,omitempty,format=4"`
	// PermitRequest has Cleanup only if the step may overdraw.
	registry.PermitRequest `codec:"3"`
	// Fencing is the token of the lease that has asked last, and AskedAtMs its first request on the cluster clock.
	Fencing   uint64      `codec:"4,omitempty,format=4"`
	AskedAtMs uint64      `codec:"5,omitempty,format=4"`
	State     permitState `codec:"6,omitempty,format=4"`
	// Lenders has, for each key, the ticket of the step whose slot it may borrow, or jobLender, or 0.
	Lenders []uint64 `codec:"7,omitempty,format=4"`
	// Budgets are those that have a unit of the estimate. Outer is the estimate of the steps around it.
	Budgets []uint64          `codec:"8,omitempty,format=4"`
	Outer   []registry.Amount `codec:"9,omitempty,format=4"`
	// Suspended means that the lease has ended with a suspension, and Pinned that the job cannot have one.
	Suspended bool `codec:"10,omitempty,format=4"`
	Pinned    bool `codec:"11,omitempty,format=4"`

	// Queue is what blocks a waiter, and Turn its place there. Moves counts how often it has changed keys.
	Queue queueID `codec:"12,omitempty,format=4"`
	Turn  uint64  `codec:"13,omitempty,format=4"`
	Moves uint8   `codec:"14,omitempty,format=4"`
	// LapseMs is the lease time at which a hold lapses, and Lapses counts those that did.
	LapseMs uint64 `codec:"15,omitempty,format=4"`
	Lapses  uint8  `codec:"16,omitempty,format=4"`
	// GrantedMs is the lease time of the grant, and Counted has the windows that got the estimate.
	GrantedMs uint64   `codec:"17,omitempty,format=4"`
	Counted   []string `codec:"18,omitempty,format=4"`
	// NestedSinceMs is set inside a step with a permit. It is the first request of any lease, on the cluster clock.
	NestedSinceMs uint64 `codec:"19,omitempty,format=4"`
	// Charged marks a running step that has been settled for a suspension, which ends it.
	Charged bool `codec:"20,omitempty,format=4"`
}

func (w *permit) before(other *permit) bool {
	return cmp.Or(strings.Compare(w.ProcessID, other.ProcessID), strings.Compare(w.Path, other.Path), cmp.Compare(w.Ticket, other.Ticket)) < 0
}

// started reports whether the permit has been granted.
func (w *permit) started() bool { return w.State == permitRunning || w.State == permitCut }

// occupies reports whether the permit counts against its keys and budgets.
func (w *permit) occupies() bool { return w.State == permitHeld || w.State == permitRunning }

// defers reports whether the permit leaves the slot and start under key i to its lender's replay.
func (w *permit) defers(i int) bool { return w.Suspended && w.Lenders[i] != 0 }

// reserves returns what the permit needs of its budgets. After a suspension, that includes its outer steps.
func (w *permit) reserves() []registry.Amount {
	if w.Suspended && len(w.Outer) > 0 {
		return rules.AddAmounts(w.Estimate, w.Outer)
	}
	return w.Estimate
}

// as returns a copy in another state, outside of any queue.
func (w *permit) as(state permitState) *permit {
	next := *w
	next.State, next.Queue, next.LapseMs = state, queueID{}, 0
	return &next
}

// loan identifies the slot of one lender under one key.
type loan struct {
	fencing, lender uint64
	key             string
}

func (l loan) prefix() string { return fmt.Sprintf("%d %d %s\x00", l.fencing, l.lender, l.key) }

func (w *permit) loan(i int) loan { return loan{w.Fencing, w.Lenders[i], w.LimitKeys[i]} }

// keySteps counts the permits under a limit key.
type keySteps struct {
	// waiting includes the held ones, which have heldStarts and heldUnits.
	running, waiting, heldStarts int
	heldUnits                    unitCounts
}

// unitCounts has no zero values. It is only ever looked up.
type unitCounts map[string]uint64

// add adds the amounts if sign is 1, and subtracts them if it is -1.
func (c *unitCounts) add(amounts []registry.Amount, sign int) {
	if *c == nil {
		*c = make(unitCounts)
	}
	for _, amount := range amounts {
		addCount(*c, amount.Unit, uint64(sign)*amount.Value)
	}
}

// addCount changes a count, deletes it at zero, and returns it.
func addCount[K comparable, V int | uint64](counts map[K]V, key K, change V) V {
	count := counts[key] + change
	if count == 0 {
		delete(counts, key)
	} else {
		counts[key] = count
	}
	return count
}

// permits is the table of permits. A change makes no revision, and never happens inside a batch.
type permits struct {
	rows tree[*permit]
	permitQueues
	// counts has the rows of each process, and loans the steps that occupy each lender.
	counts map[string]int
	loans  map[loan]int
	// reserved has the estimates that occupy each budget.
	reserved map[uint64]unitCounts
	// lapses has the held permits, and ready also the dormant ones, by lease.
	lapses, ready tree[*permit]
	// stayedFull has the keys that have kept a job from using a hold that lapsed in the current entry.
	stayedFull map[string]bool
	bytes      int
}

func newPermits() *permits {
	return &permits{
		rows: newTree((*permit).before), permitQueues: newPermitQueues(),
		counts: make(map[string]int), loans: make(map[loan]int), reserved: make(map[uint64]unitCounts),
		stayedFull: make(map[string]bool),
		lapses: newTree(func(a, b *permit) bool {
			return cmp.Or(cmp.Compare(a.LapseMs, b.LapseMs), cmp.Compare(a.Ticket, b.Ticket)) < 0
		}),
		ready: newTree(func(a, b *permit) bool {
			return cmp.Or(cmp.Compare(a.Fencing, b.Fencing), cmp.Compare(a.Ticket, b.Ticket)) < 0
		}),
	}
}

// scan visits the permits of a process whose paths begin with a prefix, until visit returns false.
func (t *permits) scan(processID, prefix string, visit func(*permit) bool) {
	if t.counts[processID] == 0 {
		return
	}
	t.rows.Ascend(&permit{ProcessID: processID, PermitRequest: registry.PermitRequest{Path: prefix}}, func(w *permit) bool {
		return w.ProcessID == processID && strings.HasPrefix(w.Path, prefix) && visit(w)
	})
}

// under returns the permits that scan visits.
func (t *permits) under(processID, prefix string) (found []*permit) {
	t.scan(processID, prefix, func(w *permit) bool {
		found = append(found, w)
		return true
	})
	return found
}

// at returns the permits of one step, oldest first.
func (t *permits) at(processID, path string) (found []*permit) {
	t.scan(processID, path, func(w *permit) bool {
		if w.Path == path {
			found = append(found, w)
		}
		return w.Path == path
	})
	return found
}

// around returns the running steps around a permit, from the outside in.
func (t *permits) around(w *permit) (found []*permit) {
	for end := range len(w.Path) {
		if w.Path[end] != '/' {
			continue
		}
		for _, outer := range t.at(w.ProcessID, w.Path[:end]) {
			if outer.State == permitRunning {
				found = append(found, outer)
			}
		}
	}
	return found
}

// ofRun returns the permit that a lease has asked for with a number, or nil.
func (t *permits) ofRun(processID, path string, fencing, run uint64) *permit {
	for _, w := range t.at(processID, path) {
		if w.Fencing == fencing && w.Run == run && run > 0 {
			return w
		}
	}
	return nil
}

// borrows reports whether a permit that occupies nothing would need no slot under key i.
func (t *permits) borrows(w *permit, i int) bool {
	return w.defers(i) || w.Lenders[i] != 0 && t.loans[w.loan(i)] == 0
}

// putPermit replaces a permit. Either version may be nil.
func (l *lines) putPermit(old, w *permit) {
	if old != nil {
		l.permits.rows.Delete(old)
		l.countPermit(old, -1)
	}
	if w != nil {
		l.permits.rows.Set(w)
		l.countPermit(w, 1)
	}
	for _, version := range []*permit{old, w} {
		if version != nil {
			l.tidyKeys(version.LimitKeys)
		}
	}
}

// countPermit adds a permit to what is derived if sign is 1, and removes it if that is -1.
func (l *lines) countPermit(w *permit, sign int) {
	t := l.permits
	addCount(t.counts, w.ProcessID, sign)
	t.bytes += sign * w.memory()
	switch w.State {
	case permitWaiting:
		t.countWaiter(w, sign)
	case permitHeld:
		setMember(t.lapses, w, sign)
		setMember(t.ready, w, sign)
	case permitDormant:
		setMember(t.ready, w, sign)
	}
	for i := range w.LimitKeys {
		l.countUnderKey(w, i, sign)
	}
	if !w.occupies() {
		return
	}
	for _, id := range w.Budgets {
		reserved := t.reserved[id]
		reserved.add(w.reserves(), sign)
		t.reserved[id] = reserved
		if len(reserved) == 0 {
			delete(t.reserved, id)
		}
		t.open(budgetQueue(id))
	}
}

func (l *lines) countUnderKey(w *permit, i, sign int) {
	if w.State == permitDormant || w.State == permitCut {
		return
	}
	key := l.key(w.LimitKeys[i])
	if w.State == permitRunning {
		key.steps.running += sign
	} else {
		key.steps.waiting += sign
	}
	if w.State == permitHeld {
		key.steps.heldUnits.add(w.Estimate, sign)
	}
	if !w.occupies() || w.defers(i) {
		return
	}
	if w.State == permitHeld {
		key.steps.heldStarts += sign
	}
	if w.Lenders[i] == 0 {
		key.leases += sign
		return
	}
	// All steps of a lender but one have a slot of their own.
	after := addCount(l.permits.loans, w.loan(i), sign)
	if max(after, after-sign) > 1 {
		key.leases += sign
	} else if after == 0 {
		l.permits.openBorrowers(w.loan(i))
	}
}

// tidyKeys deletes the keys that are no longer in use, and refreshes the others.
func (l *lines) tidyKeys(names []string) {
	for _, name := range names {
		if key, ok := l.keys.Get(name); ok && key.unused() {
			l.keys.Delete(name)
		} else if ok {
			l.refresh(key)
		}
	}
}

// setMember adds an item to a set if sign is 1, and otherwise removes it.
func setMember[T any](set tree[T], item T, sign int) {
	if sign > 0 {
		set.Set(item)
	} else {
		set.Delete(item)
	}
}
