package model

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the overdrafts of spec 13.3, for budgets without cancel.

// isOverdrawn reports whether more than the total has been spent in a unit of the amounts.
func (b *budget) isOverdrawn(in amounts) bool {
	for unit, total := range b.total {
		if in[unit] > 0 && b.spent[unit] > total {
			return true
		}
	}
	return false
}

// topUnder returns the highest job under a budget that a job reaches through unfinished attached parents.
func (job *account) topUnder(b *budget) *account {
	if parent := job.parent; parent != nil && !parent.finished && slices.Contains(parent.budgets, b) {
		return parent.topUnder(b)
	}
	return job
}

// settle charges what a settlement reports, and notes the jobs that this cancels.
func (job *account) settle(charge, estimate amounts, isCleanup bool) {
	for _, b := range job.budgets {
		if !b.wait && b.isOverdrawn(charge) && !job.belongsToCleanup() {
			b.owner.overBudget, job.topUnder(b).overBudget = true, true
		}
	}
	job.charge(charge, estimate, isCleanup)
}

// hasOverdrawnTop reports whether a job is under an overdrawn budget that cancels, and the highest job that
// it reaches under that budget meets a condition.
func (job *account) hasOverdrawnTop(condition func(top *account) bool) bool {
	return slices.ContainsFunc(job.budgets, func(b *budget) bool {
		return !b.wait && b.isOverdrawn(b.spent) && condition(job.topUnder(b))
	})
}

func (job *account) isCanceled() bool { return job.canceled }

// mayAwaitCancel reports whether an ancestor's cancellation or end may be on its way to the job. The
// ledger only learns of its arrival.
func (job *account) mayAwaitCancel() bool {
	parent := job.parent
	return parent != nil && (parent.canceled || parent.hasEnded || parent.mayAwaitCancel())
}

// checkOverdraft checks that a job is canceled for its budget when the rules say so, and only then.
func (job *account) checkOverdraft(shown *registry.Cancellation) error {
	switch {
	case shown == nil && job.overBudget && !job.finished && !job.belongsToCleanup() && !job.mayAwaitCancel():
		return fmt.Errorf("%s is not canceled, although its overdrawn budget was charged again", job.id)
	case shown != nil && !shown.ByParent && strings.Contains(shown.Reason, "overdrawn") && !job.overBudget:
		return fmt.Errorf("%s is canceled, although no overdrawn budget was charged again: %s", job.id, shown.Reason)
	}
	return nil
}
