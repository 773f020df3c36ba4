package cluster

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestUsageMetrics_BoundedLabels(t *testing.T) {
	const many = 2 * maxUsageSeries
	m := newUsageMetrics()
	for i := range many {
		m.count([]fsm.Charge{{Kind: fmt.Sprint("kind", i), Amounts: []registry.Amount{{Unit: "tokens", Value: 3}}}})
	}
	for i := range many {
		m.count([]fsm.Charge{{Kind: "kind0", Amounts: []registry.Amount{{Unit: "tokens", Value: 1}, {Unit: fmt.Sprint("unit", i), Value: 1}}}})
	}
	gatherer := prometheus.NewRegistry()
	gatherer.MustRegister(m.charged)
	families, err := gatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	series, tokens := families[0].GetMetric(), 0.0
	for _, metric := range series {
		if metric.GetLabel()[1].GetValue() == "tokens" {
			tokens += metric.GetCounter().GetValue()
		}
	}
	if len(series) != maxUsageSeries+maxUnitsMeasured || tokens != 4*many {
		t.Errorf("%d series count %v tokens, want %d and %d", len(series), tokens, maxUsageSeries+maxUnitsMeasured, 4*many)
	}
}
