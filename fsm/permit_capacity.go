package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides whether a limit key has room for a step, and counts the step. See spec 13.2.

// unitRates returns those of a limit, which may be nil.
func unitRates(limit *registry.Limit) []registry.UnitRate {
	if limit == nil || limit.UnitRates == nil {
		return nil
	}
	return limit.UnitRates.Rates
}

func (l *lines) stops(key string) bool {
	row, _ := l.inForce(key)
	return row.stops()
}

// room returns how many more slots and starts a limit allows, or never for one that it does not bound.
// key may be nil.
func (l *lines) room(name string, key *limitKey, limit *registry.Limit) (slots, starts uint64) {
	slots, starts = never, never
	if key == nil {
		key = new(limitKey)
	}
	if limit != nil && limit.Running != nil {
		slots = addClamped(*limit.Running, 0, uint64(key.leases))
	}
	if limit != nil && limit.PerMs > 0 {
		starts = addClamped(limit.Starts, 0, l.counted(name, limit.PerMs)+uint64(key.steps.heldStarts))
	}
	return slots, starts
}

// keyQueue returns the queue in which a permit waits for key i.
func (t *permits) keyQueue(w *permit, i int) queueID {
	if t.borrows(w, i) {
		return queueID{Type: queueOfBorrowers, Name: w.LimitKeys[i]}
	}
	return queueID{Type: queueOfKey, Name: w.LimitKeys[i]}
}

// slotClaimant returns the oldest waiter that claims a slot under a key, or nil.
func (t *permits) slotClaimant(key string) *permit {
	queue := queueID{Type: queueOfKey, Name: key}
	return older(t.first(queue), firstIn(t.starving, queue))
}

// older returns the waiter whose turn comes first. Either may be nil.
func older(a, b *permit) *permit {
	if a == nil || b != nil && b.Turn < a.Turn {
		return b
	}
	return a
}

// keyBlocks reports whether a permit that occupies nothing has to wait for key i.
func (l *lines) keyBlocks(w *permit, i int, wasHeld bool) bool {
	t, name := l.permits, w.LimitKeys[i]
	row, _ := l.inForce(name)
	if first := t.first(t.keyQueue(w, i)); row.stops() || !wasHeld && first != nil && first.Turn < w.Turn {
		return true
	}
	key, _ := l.keys.Get(name)
	slots, starts := l.room(name, key, row.Limit)
	var spareSlots, spareStarts uint64
	var claimant *permit
	if !wasHeld {
		if l.reservationUnder(name) != nil {
			spareSlots, spareStarts = 1, 1
		}
		claimant = l.claimantBefore(w, i, slots)
	}
	if claimant != nil {
		at := slices.Index(claimant.LimitKeys, name)
		spareSlots += uint64(one(!t.borrows(claimant, at)))
		spareStarts += uint64(one(!claimant.defers(at)))
	}
	if !t.borrows(w, i) && slots <= spareSlots || !w.defers(i) && starts <= spareStarts {
		return true
	}
	return slices.ContainsFunc(unitRates(row.Limit), func(rate registry.UnitRate) bool {
		estimate := rules.AmountOf(w.Estimate, rate.Unit)
		if wasHeld && estimate == 0 { // nothing was set aside for it, so later steps could take the last unit every time
			return false
		}
		needed := l.counted(unitWindow(name, rate.Unit), rate.PerMs) + max(1, estimate)
		if key != nil {
			needed = addClamped(needed, key.steps.heldUnits[rate.Unit], 0)
		}
		if claimant != nil {
			needed = addClamped(needed, rules.AmountOf(claimant.Estimate, rate.Unit), 0)
		}
		return needed > rate.Amount
	})
}

// claimantBefore returns the waiter for which a permit must leave room under key i, or nil.
func (l *lines) claimantBefore(w *permit, i int, freeSlots uint64) *permit {
	t, name := l.permits, w.LimitKeys[i]
	claimant := older(t.slotClaimant(name), t.first(queueID{Type: queueOfBorrowers, Name: name}))
	if claimant == nil || claimant.Turn >= w.Turn {
		return nil
	}
	// A step that keeps its job's slots while it waits could hold the very slot that the claimant lacks.
	awaitsRate := claimant.Queue.Name == name && (freeSlots > 0 || claimant.Queue.Type == queueOfBorrowers)
	if (w.Pinned || t.borrows(w, i)) && !awaitsRate {
		return nil
	}
	return claimant
}

// countStep adds a granted step to the windows of its keys, and returns those that got its estimate.
func (s *state) countStep(w *permit) (counted []string) {
	for _, key := range w.LimitKeys {
		row, _ := s.lines.inForce(key)
		if row.Limit != nil && row.Limit.PerMs > 0 {
			s.addToWindow(key, row.Limit.PerMs, 1)
		}
		for _, rate := range unitRates(row.Limit) {
			if estimate := rules.AmountOf(w.Estimate, rate.Unit); estimate > 0 {
				name := unitWindow(key, rate.Unit)
				s.addToWindow(name, rate.PerMs, estimate)
				counted = append(counted, name)
			}
		}
	}
	return counted
}

// correctWindows replaces the estimate of a step with its charge.
func (s *state) correctWindows(w *permit, charge []registry.Amount) {
	for _, key := range w.LimitKeys {
		row, _ := s.lines.inForce(key)
		for _, rate := range unitRates(row.Limit) {
			name, used, estimate := unitWindow(key, rate.Unit), rules.AmountOf(charge, rate.Unit), rules.AmountOf(w.Estimate, rate.Unit)
			if used > estimate {
				s.addToWindow(name, rate.PerMs, used-estimate)
			} else if used < estimate && slices.Contains(w.Counted, name) {
				s.lines.refund(name, w.GrantedMs, estimate-used)
			}
		}
	}
}

// stepsKind stands for steps in a [grantHistory], where they count as jobs of another kind.
const stepsKind = "\x00"

// noteStepGrant records that a step has overtaken the jobs that wait for its keys. Steps get what is freed
// before any claim does, so those jobs would otherwise starve.
func (s *state) noteStepGrant(w *permit) {
	l, filled := s.lines, false
	if l.cursor != nil {
		return
	}
	after := s.Revision + 1
	grant := recentGrant{Line: lineID{OfKind: stepsKind, Keys: w.LimitKeys}, Revision: after, Life: after, Since: after}
	for _, name := range w.LimitKeys {
		if key, _ := l.keys.Get(name); key.lines > 0 && key.closed {
			l.remember(name, grant)
			filled = true
		}
	}
	if filled {
		s.findStarving()
	}
}

// stepsUnder counts the steps of a key, which may be nil. It returns nil if there is nothing to show.
func (l *lines) stepsUnder(name string, key *limitKey, limit *registry.Limit) *registry.LimitSteps {
	var steps registry.LimitSteps
	if key != nil {
		steps.Running, steps.Waiting = uint64(key.steps.running), uint64(key.steps.waiting)
	}
	for _, rate := range unitRates(limit) {
		if used := l.counted(unitWindow(name, rate.Unit), rate.PerMs); used > 0 {
			steps.Used = append(steps.Used, registry.Amount{Unit: rate.Unit, Value: min(used, registry.MaxAmount)})
		}
	}
	if steps.Running+steps.Waiting == 0 && steps.Used == nil {
		return nil
	}
	return &steps
}
