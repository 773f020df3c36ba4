package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofStepLimits returns the mutants of permits and budgets that a fault-injection run must catch. Spec 13.
func ofStepLimits() []Mutant {
	const capacity, request, lease = "fsm/permit_capacity.go", "fsm/permit_request.go", "fsm/permit_lease.go"
	mutant := func(name, breaks, file, old, new string, broken ...check.Sentence) Mutant {
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: Run{"jobs", "none", 10 * time.Second, broken}}
	}
	return []Mutant{
		mutant("loan_shared", "all steps of a lender share its one slot",
			"fsm/permit.go", `w.Lenders[i] != 0 && t.loans[w.loan(i)] == 0`, `w.Lenders[i] != 0`, check.StepSlotsHold),
		mutant("units_uncounted", "a unit rate counts only half of each estimate",
			capacity, `s.addToWindow(name, rate.PerMs, estimate)`, `s.addToWindow(name, rate.PerMs, estimate/2)`, check.StepRatesHold),
		mutant("budget_unreserved", "a budget ignores the reservations of running steps",
			"fsm/budget.go", `exhausted != "" || reserved != ""`, `exhausted != "" && reserved != ""`, check.BudgetsHold),
		mutant("cut_free", "a step that loses its lease is not charged",
			lease, `w.State == permitRunning && !w.Charged`, `false`, check.UsageIsCharged),
		mutant("once_forgotten", "an at-most-once step gets another permit after it has lost its lease",
			request, `ranOnce || w.Once && w.started()`, `ranOnce || w.Once && w.State == permitRunning`, check.OnceRunsOnce),
		mutant("permit_leak", "a step that loses its lease keeps its permit",
			lease, `w.State == permitRunning && ownLease && p.leased()`, `w.State == permitRunning`, check.NoPermitLeaks),
	}
}
