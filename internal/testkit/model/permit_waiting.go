package model

import (
	"fmt"
	"maps"
	"slices"
)

// StepID names a step of a job.
type StepID struct{ ProcessID, Path string }

// holds returns the held permits other than p.
func (l *Ledger) holds(p *permit) []*permit {
	return l.permits(func(other *permit) bool { return other != p && other.standing == Held })
}

// holdEndMs returns when a hold lapses.
func (p *permit) holdEndMs() uint64 { return p.heldAtMs + 5000<<min(p.lapses, 6) }

// Follow checks the states that the implementation has given the waiters after a command, and adopts
// them. reserved has the keys that are reserved for a job. See spec 13.4.
func (l *Ledger) Follow(observed map[StepID]Standing, reserved []string) error {
	l.lapsed = l.lapsed || len(reserved) > 0
	left := maps.Clone(observed)
	var newHolds []*permit
	for _, w := range l.permits(func(p *permit) bool { return p.standing != Running }) {
		step := StepID{w.job.id, w.Path}
		now := left[step]
		delete(left, step)
		w.tookTurns = l.takesTurns(w)
		switch {
		case now == w.standing:
		case now == Held && w.standing == Waiting:
			newHolds = append(newHolds, w)
		case now == Dormant && l.denial(w) != "":
		case now == Dormant && w.standing == Waiting && l.mayLackWorker(w.job):
		default:
			return fmt.Errorf("%v is %q, want %s", w, now, w.standing)
		}
		w.standing = now
	}
	if len(left) > 0 {
		return fmt.Errorf("these waiters should have been dropped: %v", left)
	}
	for _, w := range newHolds {
		w.heldAtMs = l.nowMs()
		if older := l.overtaken(w); older != nil {
			return fmt.Errorf("%v is held before the older %v", w, older)
		}
		if err := l.checkHold(w, newHolds); err != nil {
			return err
		}
	}
	for _, w := range l.permits(func(p *permit) bool { return p.standing == Waiting }) {
		if l.lack(w, l.ahead(w), reserved, upper) == "" && !l.queuesForBudget(w) {
			return fmt.Errorf("%v is waiting, but has room beside every hold and older waiter", w)
		}
	}
	return nil
}

// mayLackWorker reports whether a suspended job may be known to get no worker.
func (l *Ledger) mayLackWorker(job *account) bool {
	return !job.leased && (l.lapsed || slices.ContainsFunc(job.leaseKeys, l.stopped))
}

// checkHold checks that a waiter that has become held has room beside the other holds.
func (l *Ledger) checkHold(w *permit, newHolds []*permit) error {
	if slices.ContainsFunc(w.LimitKeys, w.mayBorrow) {
		return nil
	}
	// Others may have been held after it in the same command: cleanup, and those that took the last of a unit.
	others := slices.DeleteFunc(l.holds(w), func(other *permit) bool {
		return slices.Contains(newHolds, other) && (other.isCleanup || w.estimate.lacksUnitOf(other.estimate))
	})
	if lack := l.lack(w, others, nil, lower); lack != "" {
		return fmt.Errorf("%v is held, but %s", w, lack)
	}
	return nil
}

func (l *Ledger) takesTurns(p *permit) bool {
	return p.tookTurns || slices.ContainsFunc(p.LimitKeys, func(key string) bool {
		_, takesTurns := l.limits.inForce(key)
		return takesTurns
	})
}

// ahead returns the permits that may go before a waiter: the holds and the older waiters. Round-robin can
// put any waiter ahead of one that takes turns, and so of those after that one.
func (l *Ledger) ahead(w *permit) []*permit {
	waiters := l.permits(func(p *permit) bool { return p != w && p.standing == Waiting })
	if !l.takesTurns(w) && !slices.ContainsFunc(waiters, l.takesTurns) {
		waiters = slices.DeleteFunc(waiters, func(p *permit) bool { return p.ticket > w.ticket })
	}
	return append(waiters, l.holds(w)...)
}

// queuesForBudget reports whether one of a waiter's budgets may lack room for an older waiter, even in a
// unit that this one does not need.
func (l *Ledger) queuesForBudget(w *permit) bool {
	if w.cannotWaitForOthers() {
		return false
	}
	ahead, running := l.ahead(w), l.permits(func(p *permit) bool { return p.standing == Running })
	for _, b := range w.job.budgets {
		for i, older := range ahead {
			if older.standing == Waiting && b.constrains(w) && b.constrains(older) && b.lacksRoom(older, slices.Concat(running, resumedSteps(ahead), ahead[:i], ahead[i+1:])) {
				return true
			}
		}
	}
	return false
}

// overtaken returns an older waiter that must go before a step, because whatever blocks it blocks the
// step too, or nil.
func (l *Ledger) overtaken(p *permit) *permit {
	if slices.ContainsFunc(p.LimitKeys, p.mayBorrow) || p.cannotWaitForOthers() {
		return nil
	}
	for _, older := range l.permits(func(w *permit) bool { return w.standing == Waiting && w.ticket < p.ticket }) {
		budgets := slices.DeleteFunc(slices.Clone(older.job.budgets), func(b *budget) bool { return !b.constrains(older) })
		switch {
		case slices.ContainsFunc(older.LimitKeys, older.mayBorrow):
		case slices.ContainsFunc(older.LimitKeys, func(key string) bool { return !p.has(key) }):
		case slices.ContainsFunc(budgets, func(b *budget) bool { return !b.constrains(p) }):
		case (l.takesTurns(p) || older.tookTurns) && !slices.Equal(older.LimitKeys, p.LimitKeys):
		default:
			return older
		}
	}
	return nil
}

// Due returns the paths that the last lease of a job has asked for, and that have stopped waiting.
func (l *Ledger) Due(id string) (paths []string) {
	job := l.jobs[id]
	for path, w := range job.waiters {
		if w.lease == job.leases && w.standing != Waiting {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// IsWaiting reports whether a step of a job is waiting.
func (l *Ledger) IsWaiting(id string) bool {
	return len(l.permits(func(p *permit) bool { return p.job.id == id && p.standing == Waiting })) > 0
}
