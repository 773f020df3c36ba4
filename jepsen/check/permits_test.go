//go:build slow

package check

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// meteringAtTheLimits reaches every limit exactly. Four calls of 25 units begin in the first window, two at a time,
// and spend the budget. It is raised for a fifth in the next window, and a sixth step exhausts it.
func meteringAtTheLimits() history.Metering {
	var m history.Metering
	budgets := []string{"root"}
	for i, began := range []time.Duration{10, 20, 40, 50, 1020} {
		beganNs := int64(began * time.Millisecond)
		m.Calls = append(m.Calls, history.ProviderCall{
			Job: "child", Step: string(rune('a' + i)), Keys: history.StepKeys(), Budgets: budgets, Once: true, Estimate: 25, Used: 25,
			AskedNs: beganNs - 1e6, BeganNs: beganNs, HeldNs: beganNs + 15e6,
		})
	}
	m.Jobs = []history.MeteredJob{
		{Name: "root", Budgets: budgets, Budget: &history.BudgetEnd{
			Initial: 100, Raises: []history.Raise{{Amount: 25, InvokeNs: 500e6, Acknowledged: true}}, Total: 125, Spent: 125,
		}},
		{Name: "child", Budgets: budgets, Charged: 125},
	}
	m.Denials = []history.Denial{{Code: registry.FailureBudgetExhausted, Budgets: budgets, Needed: 1}}
	m.Readings = []history.KeyReading{
		{Key: history.SlotKey, Slots: history.StepSlots, Running: history.StepSlots, Waiting: 3},
		{Key: history.UnitKey, Final: true, Starts: history.StepStarts, Units: history.StepUnits},
	}
	return m
}

func TestCheckPermits(t *testing.T) {
	type metering = history.Metering
	// early moves the fifth call into the first window, under one key.
	early := func(key string, askedNs int64) func(*metering) {
		return func(m *metering) {
			m.Calls[4].Keys, m.Calls[4].AskedNs, m.Calls[4].BeganNs = []string{key}, askedNs, 900e6
		}
	}
	for _, test := range []struct {
		name  string
		spoil func(*metering)
		want  Sentence
	}{
		{"nothing is wrong", func(*metering) {}, ""},
		{"the run was cut short", func(m *metering) { m.Jobs = nil }, ""},
		{"three calls trusted their leases at once", func(m *metering) { m.Calls[2].BeganNs = 21e6 }, StepSlotsHold},
		{"the third call had lost its lease", func(m *metering) { m.Calls[2].BeganNs, m.Calls[2].HeldNs = 21e6, 0 }, ""},
		{"the cluster counted three slots", func(m *metering) { m.Readings[0].Slots++ }, StepSlotsHold},
		{"a window had five starts", early(history.RateKey, 899e6), StepRatesHold},
		{"a window had too many units", early(history.UnitKey, 899e6), StepRatesHold},
		{"the fifth start may have been granted earlier", early(history.RateKey, -200e6), ""},
		{"the cluster counted too many units", func(m *metering) { m.Readings[1].Units++ }, StepRatesHold},
		{"a call began before the raise", func(m *metering) { m.Jobs[0].Budget.Raises[0].InvokeNs = 2e9 }, BudgetsHold},
		{"a running call had reserved the rest", func(m *metering) { m.Calls[2].Estimate++ }, BudgetsHold},
		{"a finished call had returned the rest", func(m *metering) { m.Calls[0].Estimate++ }, ""},
		{"a raise counted twice", func(m *metering) { m.Jobs[0].Budget.Total, m.Denials = 150, nil }, BudgetsHold},
		{"a call was not charged", func(m *metering) { m.Jobs[1].Charged, m.Jobs[0].Budget.Spent, m.Denials = 100, 100, nil }, UsageIsCharged},
		{"a charge missed the budget", func(m *metering) { m.Jobs[0].Budget.Spent, m.Denials = 100, nil }, UsageIsCharged},
		{"a step that fitted was denied", func(m *metering) { m.Denials[0].Needed = 0 }, DenialsAreJustified},
		{"a waiting budget denied a step", func(m *metering) { m.Jobs[0].Budget.Wait = true }, DenialsAreJustified},
		{"a job is stuck", func(m *metering) { m.Jobs[1].Problem = "waiting" }, NoPermitLeaks},
		{"a waiter is left", func(m *metering) { m.Readings[1].Waiting = 1 }, NoPermitLeaks},
		{"a reservation is left", func(m *metering) {
			b := m.Jobs[0].Budget
			b.Initial, b.Total, b.Reserved, m.Denials = 101, 126, 1, nil
		}, NoPermitLeaks},
		{"an at-most-once step ran twice", func(m *metering) { m.Calls[4].Step = "a" }, OnceRunsOnce},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := new(history.History)
			h.Metering = meteringAtTheLimits()
			test.spoil(&h.Metering)
			violations, _, _ := checkPermits(newView(h, Options{}))
			expectOnly(t, violations, test.want)
		})
	}
}
