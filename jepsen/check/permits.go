package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// permitModel checks the steps under limits and budgets. Spec 13.
type permitModel struct {
	history.Metering
	// budgets are by the name of the job that was given them. They are known only at the end.
	budgets map[string]*history.BudgetEnd
	found   []Violation
}

// checkPermits compares the calls that a provider would have seen with the limits and the budgets.
func checkPermits(v *view) (violations []Violation, checked, _ string) {
	m := &permitModel{Metering: v.Metering, budgets: make(map[string]*history.BudgetEnd)}
	if len(m.Calls) == 0 && len(m.Jobs) == 0 {
		return nil, "nothing: no step had a limit or a budget", ""
	}
	m.Calls = slices.SortedFunc(slices.Values(m.Calls), func(a, b history.ProviderCall) int { return cmp.Compare(a.BeganNs, b.BeganNs) })
	for _, j := range m.Jobs {
		if j.Budget != nil {
			m.budgets[j.Name] = j.Budget
		}
	}
	m.checkSlots()
	m.checkRate(history.RateKey, history.StepStarts, func(history.ProviderCall) uint64 { return 1 })
	m.checkRate(history.UnitKey, history.StepUnits, func(c history.ProviderCall) uint64 { return c.Used })
	m.checkReadings()
	m.checkOnce()
	for _, j := range m.Jobs {
		m.checkJob(j)
		if j.Budget != nil {
			m.checkGrants(j.Name, j.Budget)
			m.checkBalance(j.Name, j.Budget)
		}
	}
	m.checkDenials()
	return m.found, fmt.Sprintf("%d calls of %d jobs under %d budgets, and %d readings of keys", len(m.Calls), len(m.Jobs), len(m.budgets), len(m.Readings)), ""
}

// violated keeps the first violation of each sentence, because later ones mostly follow from it.
func (m *permitModel) violated(sentence Sentence, atNs int64, format string, args ...any) {
	if !slices.ContainsFunc(m.found, func(v Violation) bool { return v.Sentence == sentence }) {
		m.found = append(m.found, Violation{Sentence: sentence, Detail: fmt.Sprintf(format, args...), AtNs: atNs})
	}
}

// checkSlots counts the calls that overlap while their leases are trusted.
func (m *permitModel) checkSlots() {
	var running []history.ProviderCall
	for _, c := range m.Calls {
		if !c.Has(history.SlotKey) || !c.HeldAt(c.BeganNs) {
			continue
		}
		running = slices.DeleteFunc(running, func(earlier history.ProviderCall) bool { return !earlier.HeldAt(c.BeganNs) })
		running = append(running, c)
		if len(running) > history.StepSlots {
			m.violated(StepSlotsHold, c.BeganNs, "%d calls ran under %d slots: %s", len(running), history.StepSlots, jsonText(running))
		}
	}
}

// checkRate sums the calls that were certainly granted within one window, whatever became of their
// leases. Lease time is no faster than real time, so they are also within one window of that.
func (m *permitModel) checkRate(key string, allowed uint64, weight func(history.ProviderCall) uint64) {
	calls := slices.DeleteFunc(slices.Clone(m.Calls), func(c history.ProviderCall) bool { return !c.Has(key) })
	windowNs := history.StepWindow.Nanoseconds() - roundingMs*1e6
	for _, first := range calls {
		var within []history.ProviderCall
		var sum uint64
		for _, c := range calls {
			if c.AskedNs >= first.AskedNs && c.BeganNs < first.AskedNs+windowNs {
				within = append(within, c)
				sum += weight(c)
			}
		}
		if sum > allowed {
			m.violated(StepRatesHold, within[len(within)-1].BeganNs, "%s allows %d in %v, but granted %d: %s", key, allowed, history.StepWindow, sum, jsonText(within))
		}
	}
}

// checkReadings checks the cluster's own counts.
func (m *permitModel) checkReadings() {
	for _, r := range m.Readings {
		if r.Key == history.SlotKey && r.Slots > history.StepSlots {
			m.violated(StepSlotsHold, r.AtNs, "the limit is %d: %s", history.StepSlots, jsonText(r))
		}
		if r.Starts > history.StepStarts || r.Units > history.StepUnits {
			m.violated(StepRatesHold, r.AtNs, "the limits are %d starts and %d units: %s", history.StepStarts, history.StepUnits, jsonText(r))
		}
		if r.Final && r.Slots+r.Running+r.Waiting > 0 {
			m.violated(NoPermitLeaks, r.AtNs, "a key is in use at the end: %s", jsonText(r))
		}
	}
}

func (m *permitModel) checkOnce() {
	first := make(map[[2]string]history.ProviderCall)
	for _, c := range m.Calls {
		if !c.Once {
			continue
		}
		step := [2]string{c.Job, c.Step}
		if earlier, repeated := first[step]; repeated {
			m.violated(OnceRunsOnce, c.BeganNs, "%s ran after %s", jsonText(c), jsonText(earlier))
		}
		first[step] = c
	}
}

func (m *permitModel) checkJob(j history.MeteredJob) {
	if j.Problem != "" {
		m.violated(NoPermitLeaks, 0, "%s has not completed: %s", j.Name, j.Problem)
		return
	}
	var used uint64
	for _, c := range m.Calls {
		if c.Job == j.Name {
			used += c.Used
		}
	}
	if j.Charged < used {
		m.violated(UsageIsCharged, 0, "%s used %d, but was charged %d", j.Name, used, j.Charged)
	}
}

// checkGrants checks that each call fitted into a budget when it began. A call that is running
// under its lease has reserved its estimate, and any other costs at least what it used.
func (m *permitModel) checkGrants(name string, b *history.BudgetEnd) {
	calls := slices.DeleteFunc(slices.Clone(m.Calls), func(c history.ProviderCall) bool { return !slices.Contains(c.Budgets, name) })
	for i, latest := range calls {
		total, taken := b.Initial, uint64(0)
		for _, r := range b.Raises {
			if r.InvokeNs <= latest.BeganNs {
				total += r.Amount
			}
		}
		for _, c := range calls[:i+1] {
			if c.HeldAt(latest.BeganNs) {
				taken += c.Estimate
			} else {
				taken += c.Used
			}
		}
		if taken > total {
			m.violated(BudgetsHold, latest.BeganNs, "the budget of %s was at most %d, but %d were used or reserved: %s", name, total, taken, jsonText(calls[:i+1]))
		}
	}
}

// checkBalance checks the final state of a budget.
func (m *permitModel) checkBalance(name string, b *history.BudgetEnd) {
	least, most := b.Initial, b.Initial
	for _, r := range b.Raises {
		most += r.Amount
		if r.Acknowledged {
			least += r.Amount
		}
	}
	var charged uint64
	for _, j := range m.Jobs {
		if slices.Contains(j.Budgets, name) {
			charged += j.Charged
		}
	}
	if b.Total < least || b.Total > most || b.Spent+b.Reserved > b.Total {
		m.violated(BudgetsHold, 0, "the budget of %s: %s", name, jsonText(b))
	}
	if b.Spent != charged {
		m.violated(UsageIsCharged, 0, "the jobs under the budget of %s were charged %d: %s", name, charged, jsonText(b))
	}
	if b.Reserved > 0 {
		m.violated(NoPermitLeaks, 0, "the budget of %s has a reservation at the end: %s", name, jsonText(b))
	}
}

// checkDenials checks that each exhausted step has a budget that explains it. Spending only grows,
// and a budget that does not wait is never raised, so the final state still shows that.
func (m *permitModel) checkDenials() {
	for _, d := range m.Denials {
		explained := slices.ContainsFunc(d.Budgets, func(name string) bool {
			b, known := m.budgets[name]
			return !known || !b.Wait && b.Spent+d.Needed > b.Total
		})
		if d.Code == registry.FailureBudgetExhausted && !explained {
			m.violated(DenialsAreJustified, d.AtNs, "%s", jsonText(d))
		}
	}
}
