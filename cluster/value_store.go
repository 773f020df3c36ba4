package cluster

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/registry"
)

// valueStoreHealth is what a node knows about its access to the value store.
type valueStoreHealth struct {
	own    atomic.Pointer[registry.ValueStoreStatus]
	outage atomic.Bool
}

// SetValueStoreHealth sets what this node reports about the value store; status is nil if it has none.
// unreadable means that no member can read the store, so jobs that need it should not be dispatched.
func (n *Node) SetValueStoreHealth(status *registry.ValueStoreStatus, unreadable bool) {
	n.valueStore.own.Store(status)
	n.valueStore.outage.Store(unreadable)
}

// status returns a copy, which the caller may change.
func (h *valueStoreHealth) status() *registry.ValueStoreStatus {
	if own := h.own.Load(); own != nil {
		return new(*own)
	}
	return nil
}

// unreadable reports whether a download would fail on every member.
func (h *valueStoreHealth) unreadable() bool { return h.outage.Load() }

var valueStoreUpDesc = prometheus.NewDesc("holdfast_value_store_up",
	"0 while an operation (read, write or delete) on the value store fails on this node, otherwise 1.", []string{"operation"}, nil)

func (h *valueStoreHealth) collect(out chan<- prometheus.Metric) {
	own := h.status()
	if own == nil {
		return
	}
	for operation, failure := range map[string]string{"read": own.ReadError, "write": own.WriteError, "delete": own.DeleteError} {
		up := 0.0
		if failure == "" {
			up = 1
		}
		out <- prometheus.MustNewConstMetric(valueStoreUpDesc, prometheus.GaugeValue, up, operation)
	}
}
