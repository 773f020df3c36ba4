package coverage

import (
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// readingsWithWaiters returns the count of the key that had fewest, so that every kind of limit must
// have made a step wait.
func readingsWithWaiters(h *history.History) int {
	var counts []int
	for _, key := range history.StepKeys() {
		counts = append(counts, count(h.Metering.Readings, func(r history.KeyReading) bool { return r.Key == key && r.Waiting > 0 }))
	}
	return slices.Min(counts)
}

func callsThatLostLeases(h *history.History) int {
	return count(h.Metering.Calls, func(c history.ProviderCall) bool { return !c.Ended })
}

func raisedBudgets(h *history.History) int {
	return count(h.Metering.Jobs, func(j history.MeteredJob) bool { return j.Budget != nil && j.Budget.Spent > j.Budget.Initial })
}

func exhaustedSteps(h *history.History) int { return deniedSteps(h, registry.FailureBudgetExhausted) }

func unknownOutcomes(h *history.History) int { return deniedSteps(h, registry.FailureOutcomeUnknown) }

// deniedSteps counts each step once, although every replay reports its failure.
func deniedSteps(h *history.History, code string) int {
	steps := make(map[[2]string]bool)
	for _, d := range h.Metering.Denials {
		if d.Code == code {
			steps[[2]string{d.Job, d.Step}] = true
		}
	}
	return len(steps)
}
