package model

import (
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// amounts has a value for each unit. The model assumes that no sum saturates.
type amounts map[string]uint64

func amountsOf(list []registry.Amount) amounts {
	a := amounts{}
	for _, amount := range list {
		a[amount.Unit] = amount.Value
	}
	return a
}

func (a amounts) add(other amounts) {
	for unit, value := range other {
		a[unit] += value
	}
}

// above returns by how much each amount exceeds the other's.
func (a amounts) above(other amounts) amounts {
	excess := amounts{}
	for unit, value := range a {
		excess[unit] = value - min(value, other[unit])
	}
	return excess
}

func (a amounts) lacksUnitOf(other amounts) bool {
	for unit := range other {
		if a[unit] == 0 {
			return true
		}
	}
	return false
}

// list omits the zeros.
func (a amounts) list() []registry.Amount {
	return slices.DeleteFunc(a.inUnitsOf(a), func(amount registry.Amount) bool { return amount.Value == 0 })
}

func (a amounts) inUnitsOf(other amounts) (list []registry.Amount) {
	for _, unit := range slices.Sorted(maps.Keys(other)) {
		list = append(list, registry.Amount{Unit: unit, Value: a[unit]})
	}
	return list
}

// budget is a budget of spec 13.3.
type budget struct {
	owner        *account
	total, spent amounts
	// excused is the part of spent that was cleanup, or above an estimate.
	excused    amounts
	wait       bool
	requestIDs []string
}

// charge adds what a run has cost to the job, its ancestors and its budgets.
func (job *account) charge(charge, estimate amounts, isCleanup bool) {
	job.own.add(charge)
	for above := job; above != nil; above = above.parent {
		above.tree.add(charge)
	}
	if isCleanup {
		estimate = nil
	}
	for _, b := range job.budgets {
		b.spent.add(charge)
		b.excused.add(charge.above(estimate))
	}
}

// lacksRoom reports whether the estimate of a step exceeds what the budget has left beside the others.
func (b *budget) lacksRoom(p *permit, others []*permit) bool {
	if p.isCleanup {
		return false
	}
	for unit, needed := range p.estimate {
		total, applies := b.total[unit]
		for _, other := range others {
			if slices.Contains(other.job.budgets, b) {
				needed += other.estimate[unit]
			}
		}
		if applies && p.estimate[unit] > 0 && b.spent[unit]+needed > total {
			return true
		}
	}
	return false
}

// constrains reports whether the budget has a say in whether a step starts.
func (b *budget) constrains(p *permit) bool {
	if p.isCleanup || !slices.Contains(p.job.budgets, b) {
		return false
	}
	for unit, value := range p.estimate {
		if _, applies := b.total[unit]; applies && value > 0 {
			return true
		}
	}
	return false
}

// cannotWaitForOthers is the exception of spec 13.3: a step inside one with an estimate, in an
// at-most-once job.
func (p *permit) cannotWaitForOthers() bool {
	return p.job.atMostOnce && slices.ContainsFunc(p.outer, (*permit).hasEstimate)
}

// exhausts reports whether a step exhausts a budget that does not wait.
func (l *Ledger) exhausts(p *permit) bool {
	counted := p.outer
	if p.cannotWaitForOthers() {
		counted = l.permits(func(other *permit) bool { return other != p && (other.standing == Running || other.standing == Held) })
	}
	return slices.ContainsFunc(p.job.budgets, func(b *budget) bool { return !b.wait && b.lacksRoom(p, counted) })
}

// RaiseBudget models the call, and reports whether it succeeds.
func (l *Ledger) RaiseBudget(id string, add []registry.Amount, requestID string) bool {
	raised := map[*budget]amounts{}
	for _, amount := range add {
		found := false
		for _, b := range l.jobs[id].budgets {
			if _, applies := b.total[amount.Unit]; !applies || found && !b.owner.deleted {
				continue
			}
			if raised[b] == nil {
				raised[b] = amounts{}
			}
			raised[b][amount.Unit], found = amount.Value, true
		}
		if !found {
			return false
		}
	}
	for b, more := range raised {
		if !slices.Contains(b.requestIDs[max(0, len(b.requestIDs)-32):], requestID) {
			b.total.add(more)
			b.requestIDs = append(b.requestIDs, requestID)
		}
	}
	return true
}

// checkBudgets compares the budgets that a job's record shows, and checks that only cleanup and
// underestimates have overdrawn them.
func (l *Ledger) checkBudgets(id string, shown []registry.BudgetStatus) error {
	budgets := l.jobs[id].budgets
	if len(shown) != len(budgets) {
		return fmt.Errorf("%s shows %d budgets, and shares %d", id, len(shown), len(budgets))
	}
	for i, b := range budgets {
		got := shown[i]
		occupying := l.permits(func(p *permit) bool { return p.standing == Running || p.standing == Held })
		reserved, resumed := b.estimatesOf(occupying), b.estimatesOf(resumedSteps(occupying))
		misreserved := func(a registry.Amount) bool {
			return a.Value < reserved[a.Unit] || a.Value > reserved[a.Unit]+resumed[a.Unit]
		}
		total, spent := b.total.inUnitsOf(b.total), b.spent.inUnitsOf(b.total)
		if got.ProcessID != b.owner.id || got.Wait != b.wait || !slices.Equal(got.Total, total) || !slices.Equal(got.Spent, spent) ||
			len(got.Reserved) != len(total) || slices.ContainsFunc(got.Reserved, misreserved) {
			return fmt.Errorf("%s shows %+v, want the budget of %s with total %v, spent %v and reserved %v", id, got, b.owner.id, total, spent, reserved)
		}
		for unit, total := range b.total {
			if b.spent[unit] > total+b.excused[unit] {
				return fmt.Errorf("the budget of %s has spent %d of %d %s, and only %d by cleanup and underestimates", b.owner.id, b.spent[unit], total, unit, b.excused[unit])
			}
		}
	}
	return nil
}

// estimatesOf sums the estimates of those steps that are under the budget.
func (b *budget) estimatesOf(steps []*permit) amounts {
	sum := amounts{}
	for _, p := range steps {
		if slices.Contains(p.job.budgets, b) {
			sum.add(p.estimate)
		}
	}
	return sum
}
