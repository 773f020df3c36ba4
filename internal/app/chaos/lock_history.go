package chaos

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
)

// lockHistory is the part of a history that only a run without jobs has.
type lockHistory struct {
	fencedStore
	// holds are in the order of their reports, and those of one name in that of their fencing tokens.
	holds   []*hold
	byName  map[string][]*hold
	byLease map[string]*hold
	// held is the fewest locks that were held at once in the baseline, or the most after the faults.
	held int
	// lasting is the same for leases that are at least lastingAge old, so that a brief lock, such as
	// one for an order, cannot make up for a missing leader.
	lasting int
	// regular means that every copy kept making calls in the baseline, so that silence is a hang.
	regular bool
	// excused means that a round did not recover, but that the repeated baseline did no better.
	excused bool
}

const lastingAge = time.Second

// hold is one lease of a lock or a slot.
type hold struct {
	name         string
	fencingToken uint64
	worker       *worker
	ttl          time.Duration
	// renewed is the time of the grant until the first renewal.
	granted, renewed, released time.Duration
	// wrote is when the holder last sent this token to the store.
	wrote time.Duration
	// next has the next greater fencing token of this lock.
	next *hold
}

func newLockHistory() *lockHistory {
	return &lockHistory{fencedStore: newFencedStore(), byName: make(map[string][]*hold), byLease: make(map[string]*hold)}
}

// recordLock notes a report about a worker, and returns whether it is a new grant.
func (h *history) recordLock(now time.Duration, w *worker, report probe.Report) (isNew bool) {
	l := h.locks.byLease[report.LeaseToken]
	isGrant := report.Event == probe.Granted && report.Name == ""
	if isGrant && l == nil {
		l, isNew = h.locks.add(now, report), true
	}
	switch {
	case report.Event == probe.LockCalled:
		w.asked = now
	case l == nil: // the lease of a job
	case isGrant || report.Event == probe.Renewed:
		// A restarted worker that keeps its incarnation gets the same lease.
		l.worker, l.renewed, l.ttl = w, now, time.Duration(report.TTLMs)*time.Millisecond
		w.asked, h.ttl, h.writes = now, max(h.ttl, l.ttl), append(h.writes, now)
	case report.Event == probe.Released && l.worker == w:
		l.released = cmp.Or(l.released, now)
	}
	return isNew
}

// add orders the grants by their tokens, because reports from different nodes can overtake each other.
func (h *lockHistory) add(now time.Duration, report probe.Report) *hold {
	l := &hold{name: report.Job, fencingToken: report.FencingToken, granted: now}
	others := h.byName[l.name]
	i, _ := h.search(l.name, l.fencingToken)
	if i > 0 {
		others[i-1].next = l
	}
	if i < len(others) {
		l.next = others[i]
	}
	h.holds, h.byName[l.name], h.byLease[report.LeaseToken] = append(h.holds, l), slices.Insert(others, i, l), l
	return l
}

func (h *lockHistory) search(name string, token uint64) (index int, found bool) {
	return slices.BinarySearchFunc(h.byName[name], token, func(l *hold, token uint64) int { return cmp.Compare(l.fencingToken, token) })
}

// end is the earliest of the release, the next grant and the expiry. No node reports an expiry.
func (l *hold) end() time.Duration {
	end := l.renewed + l.ttl
	if l.released != 0 {
		end = min(end, l.released)
	}
	if l.next != nil {
		end = min(end, l.next.granted)
	}
	return max(end, l.granted)
}

// superseded reports whether the lock was taken from a holder that was still running. The report of
// a grant can overtake that of the release before it, but then the last renewal is recent.
func (l *hold) superseded() bool {
	if l.next == nil {
		return false
	}
	taken := l.next.granted
	return (l.released == 0 || l.released > taken) && taken-l.renewed > l.ttl/2 && l.worker.to > taken
}

// noticeable returns from when the holder could know that it had lost the lock, or 0. An expiry
// alone is no loss, because an outage extends leases.
func (l *hold) noticeable() time.Duration {
	if l.next == nil {
		return l.released
	}
	taken := max(l.next.granted, l.renewed+l.ttl)
	return min(taken, cmp.Or(l.released, taken))
}

// heldAt returns the live leases that were granted or renewed since a time, and whose holders are running.
func (h *lockHistory) heldAt(now, since time.Duration) (held []*hold) {
	for _, l := range h.holds {
		if l.renewed >= since && l.end() > now && l.worker.to == 0 {
			held = append(held, l)
		}
	}
	return held
}

func countLasting(held []*hold, now time.Duration) int {
	return countFunc(held, func(l *hold) bool { return now-l.granted >= lastingAge })
}

// matches reports whether as many locks are held as in the baseline.
func (h *lockHistory) matches(baseline *lockHistory) bool {
	return h.held >= baseline.held && h.lasting >= baseline.lasting
}

// typicalHold is the median length of the leases, of which there must be one.
func (h *lockHistory) typicalHold() time.Duration {
	var lengths []time.Duration
	for _, l := range h.holds {
		lengths = append(lengths, l.end()-l.granted)
	}
	slices.Sort(lengths)
	return lengths[len(lengths)/2]
}

// struckBy returns the leases that a fault's worker had when the fault began, or got during it.
func (h *lockHistory) struckBy(f *fault) (struck []*hold) {
	for _, l := range h.holds {
		if l.worker == f.worker && l.end() > f.from && (f.to == 0 || l.granted < f.to) {
			struck = append(struck, l)
		}
	}
	return struck
}

// standstill is the longest that a lock of a fault's worker waited for its next holder.
func (h *lockHistory) standstill(f *fault) (longest time.Duration) {
	for _, l := range h.struckBy(f) {
		if l.next != nil && l.end() <= f.to {
			longest = max(longest, l.next.granted-max(f.from, l.granted))
		}
	}
	return longest
}

// takenOver reports whether a rival has one of these locks and has written, so that a write of the
// previous holder would now be stale. A write to the user's own store cannot be seen, so the rival
// gets half a TTL for it.
func takenOver(struck []*hold, now time.Duration, usesStore bool) bool {
	for _, l := range struck {
		// A release that crossed the start of the fault is an ordinary handover.
		for rival := l.next; rival != nil && l.released == 0; rival = rival.next {
			if rival.worker != l.worker && (rival.wrote != 0 || !usesStore && now > rival.granted+rival.ttl/2) {
				return true
			}
		}
	}
	return false
}
