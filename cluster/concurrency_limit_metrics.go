package cluster

import (
	"context"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Metrics for concurrency limits, shares and paused keys.

// limitRecords reads the local applied state, and so works without a leader.
func (r *replica) limitRecords() []registry.LimitRecord {
	// Listing fails only for an invalid page token.
	records, _ := registry.Collect(context.Background(), func(_ context.Context, request registry.PageRequest) (page registry.Page[registry.LimitRecord], err error) {
		r.machine.Read(func(v fsm.View) { page, err = v.ListLimits(request) })
		return page, err
	})
	return records
}

var (
	limitSlotsDesc    = prometheus.NewDesc("holdfast_limit_slots", "Concurrency limit of an exact key, in leases.", []string{"key"}, nil)
	limitRunningDesc  = prometheus.NewDesc("holdfast_limit_running", "Live leases under an exact key with a limit or a pause.", []string{"key"}, nil)
	limitHeldBackDesc = prometheus.NewDesc("holdfast_limit_held_back", "Due processes that are throttled because this exact key is full or paused.", []string{"key"}, nil)
	limitPausedDesc   = prometheus.NewDesc("holdfast_limit_paused_timestamp_seconds", "Unix time at which a key or prefix was paused.", []string{"key", "each", "by", "reason"}, nil)
	shareCapDesc      = prometheus.NewDesc("holdfast_share_cap", "Cap on the number or the bytes of a key's unfinished processes.", []string{"key", "resource"}, nil)
	shareUsedDesc     = prometheus.NewDesc("holdfast_share_used", "Number or bytes of the unfinished processes of a key with such a cap.", []string{"key", "resource"}, nil)
)

// Limits on label cardinality and length: the number of keys and of pauses that are exported, and
// the length of a pause reason.
const (
	maxKeysMeasured = 200
	maxReasonBytes  = 128
)

func collectLimits(out chan<- prometheus.Metric, records []registry.LimitRecord) {
	pauses := 0
	for i, r := range records {
		gauge := func(desc *prometheus.Desc, value uint64, labels ...string) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), append([]string{r.Key}, labels...)...)
		}
		if pause := r.Paused; pause != nil && pauses < maxKeysMeasured {
			pauses++
			gauge(limitPausedDesc, pause.AtMs/1000, strconv.FormatBool(r.Each), strings.ToValidUTF8(pause.By.Name, "?"), rules.CutText(pause.Reason, maxReasonBytes))
		}
		if r.Each || i >= maxKeysMeasured {
			continue
		}
		gauge(limitRunningDesc, r.Running)
		gauge(limitHeldBackDesc, r.HeldBack)
		if r.Limit != nil && r.Limit.Running != nil {
			gauge(limitSlotsDesc, *r.Limit.Running)
		}
	}
}

// collectShares measures the kinds, and the other exact keys that have a cap of their own. A prefix such
// as customer/ may have too many keys.
func (r *replica) collectShares(out chan<- prometheus.Metric, limits []registry.LimitRecord) {
	var kinds registry.Page[registry.LimitRecord]
	r.machine.Read(func(v fsm.View) {
		kinds, _ = v.ListLimitKeys(registry.KindKeyPrefix, registry.PageRequest{Size: maxKeysMeasured})
	})
	measured := make(map[string]bool)
	for _, key := range append(kinds.Items, limits[:min(len(limits), maxKeysMeasured)]...) {
		if key.Each || key.Limit == nil || measured[key.Key] {
			continue
		}
		measured[key.Key] = true
		measure := func(resource string, used uint64, most *uint64) {
			if most != nil && *most > 0 {
				out <- prometheus.MustNewConstMetric(shareCapDesc, prometheus.GaugeValue, float64(*most), key.Key, resource)
				out <- prometheus.MustNewConstMetric(shareUsedDesc, prometheus.GaugeValue, float64(used), key.Key, resource)
			}
		}
		measure("unfinished", key.Unfinished, key.Limit.Unfinished)
		measure("bytes", key.Bytes, key.Limit.Bytes)
	}
}
