package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides what becomes of the permits of a job when its lease ends. See spec 13.4 and 13.5.

// reviewLease brings the permits of a process up to date with its lease and its state. ended is the
// fencing token of the live lease that has just ended, or 0.
func (s *state) reviewLease(id string, ended uint64) {
	p, _ := s.processes.Get(id)
	all := s.lines.permits.under(id, "")
	resumed := s.resumedSteps(p, all, ended)
	var waiters []*permit
	for _, old := range all {
		w := permitAfter(old, p, ended)
		if w != old {
			s.lines.putPermit(old, w)
			s.chargeEstimate(old)
		}
		if w != nil && w.Suspended && !w.started() {
			waiters = append(waiters, w)
		}
	}
	ready := len(waiters) == 0
	for _, w := range waiters {
		if s.crowdedOut(w, resumed) {
			s.lines.putPermit(w, w.forgotten())
		} else {
			ready = ready || w.State != permitWaiting
		}
	}
	if ready {
		s.wakeForPermit(id)
	}
}

// chargeEstimate charges a permit that has been cut off, if it was running.
func (s *state) chargeEstimate(w *permit) {
	if w.State == permitRunning && !w.Charged {
		s.charge(w.ProcessID, w.Estimate)
	}
}

// forgotten returns a dormant copy that does not wake its job.
func (w *permit) forgotten() *permit {
	dormant := w.as(permitDormant)
	dormant.Suspended = false
	return dormant
}

// resumption sums up the steps that a replay will enter again, only to wait where they did before.
type resumption struct {
	slots, starts map[string]uint64
	// units is by the name of a window, and reserved by budget.
	units    map[string]uint64
	reserved map[uint64][]registry.Amount
}

// resumedSteps returns nil unless a lease has just ended with a suspension inside steps, other than for permits.
func (s *state) resumedSteps(p *process, all []*permit, ended uint64) *resumption {
	if ended == 0 || !p.awaitsPermits() {
		return nil
	}
	if parked := p.ran.Parked; p.ran.NotBeforeMs == 0 && len(parked.EventTypes)+len(parked.Children) == 0 && parked.ProcessID == "" {
		return nil
	}
	aroundWaiter := make(map[string]bool)
	for _, w := range all {
		for end := 0; end < len(w.Path) && !w.started() && w.Fencing == ended; end++ {
			if w.Path[end] == '/' {
				aroundWaiter[w.Path[:end]] = true
			}
		}
	}
	sum := &resumption{make(map[string]uint64), make(map[string]uint64), make(map[string]uint64), make(map[uint64][]registry.Amount)}
	for _, w := range all {
		if w.State != permitRunning || aroundWaiter[w.Path] {
			continue
		}
		for _, key := range w.LimitKeys {
			sum.slots[key] += uint64(one(s.lines.permits.loans[loan{w.Fencing, w.Ticket, key}] == 0))
			sum.starts[key]++
			for _, amount := range w.Estimate {
				name := unitWindow(key, amount.Unit)
				sum.units[name] = addClamped(sum.units[name], amount.Value, 0)
			}
		}
		for _, id := range w.Budgets {
			sum.reserved[id] = rules.AddAmounts(sum.reserved[id], w.Estimate)
		}
	}
	return sum
}

// crowdedOut reports whether a waiter cannot fit beside the steps that its job resumes, which may be nil. The
// suspension frees their room, but a replay takes it again, and the two would wake the job in turn without end.
func (s *state) crowdedOut(w *permit, resumed *resumption) bool {
	if resumed == nil {
		return false
	}
	for _, key := range w.LimitKeys {
		row, _ := s.lines.inForce(key)
		limit := row.Limit
		if limit == nil || resumed.starts[key] == 0 || row.stops() {
			continue
		}
		exceeds := func(rate registry.UnitRate) bool {
			return addClamped(resumed.units[unitWindow(key, rate.Unit)], max(1, rules.AmountOf(w.Estimate, rate.Unit)), 0) > rate.Amount
		}
		if limit.Running != nil && resumed.slots[key] >= *limit.Running || limit.PerMs > 0 && resumed.starts[key] >= limit.Starts ||
			slices.ContainsFunc(unitRates(limit), exceeds) {
			return true
		}
	}
	return slices.ContainsFunc(w.Budgets, func(id uint64) bool {
		b := s.budgets.get(id)
		exhausted, _ := s.exhaustedUnit(w, b)
		lacking, _ := b.lackingUnit(w, func(unit string) uint64 { return rules.AmountOf(resumed.reserved[id], unit) })
		return exhausted == "" && lacking != ""
	})
}

// permitAfter returns what becomes of a permit, which is the same one if nothing does, and nil if it is deleted.
func permitAfter(w *permit, p *process, ended uint64) *permit {
	ownLease := p.lease != nil && p.fencing == w.Fencing
	switch {
	case w.State == permitRunning && ownLease && p.leased():
		return w
	case w.started() && !ownLease && (!w.Once || p.succeeded()):
		return nil
	case w.State == permitRunning:
		return w.as(permitCut)
	case w.State == permitCut:
		return w
	case p.ended():
		return nil
	case ended == 0:
		return w
	case w.Fencing != ended && w.NestedSinceMs == 0: // an inner step may only have been waiting for its outer one
		return nil
	case w.Fencing != ended || !p.awaitsPermits():
		return w.forgotten()
	}
	suspended := *w
	suspended.Suspended = true
	return &suspended
}

// dropPermits deletes the permits of a process that is about to be deleted. It returns the keys of the
// slots that its running steps had, and how many rows there were.
func (s *state) dropPermits(id string) (slots []string, rows int) {
	all := s.lines.permits.under(id, "")
	for _, w := range all {
		if w.State != permitRunning {
			s.lines.putPermit(w, nil)
		}
	}
	for _, w := range all {
		if w.State != permitRunning {
			continue
		}
		s.lines.putPermit(w, nil)
		s.chargeEstimate(w)
		for i, key := range w.LimitKeys {
			if !s.lines.permits.borrows(w, i) {
				slots = append(slots, key)
			}
		}
	}
	return slots, len(all)
}
