package cluster

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// Limits on label cardinality. Applications choose both the kinds and the units.
const (
	maxUsageSeries   = 1000
	maxUnitsMeasured = 200
)

// maxExhaustedBudgets limits how many exhausted budgets a scrape or a health check counts.
const maxExhaustedBudgets = 1000

// usageMetrics counts what steps are charged. The leader counts the entries that it has proposed.
// Counting in apply would count them again whenever a node replays its log.
type usageMetrics struct {
	charged *prometheus.CounterVec

	mu     sync.Mutex
	series map[usageLabels]prometheus.Counter
}

type usageLabels struct{ kind, unit string }

func newUsageMetrics() *usageMetrics {
	options := prometheus.CounterOpts{Name: "holdfast_usage_total", Help: "What steps have been charged, by the kind of their job and by unit."}
	return &usageMetrics{charged: prometheus.NewCounterVec(options, []string{"kind", "unit"}), series: make(map[usageLabels]prometheus.Counter)}
}

func (m *usageMetrics) count(charges []fsm.Charge) {
	for _, charge := range charges {
		for _, amount := range charge.Amounts {
			m.add(usageLabels{charge.Kind, amount.Unit}, amount.Value)
		}
	}
}

// add counts a pair beyond the limit under the empty kind, so that the sum for its unit stays right.
// Units cannot be merged like that, and are omitted when those series run out too.
func (m *usageMetrics) add(labels usageLabels, value uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.series[labels] == nil && len(m.series) >= maxUsageSeries {
		labels.kind = ""
	}
	if m.series[labels] == nil {
		if len(m.series) >= maxUsageSeries+maxUnitsMeasured {
			return
		}
		m.series[labels] = m.charged.WithLabelValues(labels.kind, labels.unit)
	}
	m.series[labels].Add(float64(value))
}

// exhaustedBudgets returns the budgets that steps are waiting to have raised. It reads the local
// applied state, and so works without a leader.
func (r *replica) exhaustedBudgets() (budgets []registry.BudgetStatus) {
	r.machine.Read(func(v fsm.View) { budgets = v.ExhaustedBudgets(maxExhaustedBudgets) })
	return budgets
}
