package cluster

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Metrics for concurrency limits, unit rates, shares and paused keys.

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
	limitSlotsDesc       = prometheus.NewDesc("holdfast_limit_slots", "Concurrency limit of an exact key, in slots.", []string{"key"}, nil)
	limitRunningDesc     = prometheus.NewDesc("holdfast_limit_running", "Slots that leases and steps hold under an exact key with a limit or a pause.", []string{"key"}, nil)
	limitHeldBackDesc    = prometheus.NewDesc("holdfast_limit_held_back", "Due processes that are throttled because this exact key is full or paused.", []string{"key"}, nil)
	limitPausedDesc      = prometheus.NewDesc("holdfast_limit_paused_timestamp_seconds", "Unix time at which an operator paused a key or prefix.", []string{"key", "each", "by", "reason"}, nil)
	limitPausedUntilDesc = prometheus.NewDesc("holdfast_limit_paused_until_timestamp_seconds", "Unix time at which the pause that a step has set on a key ends.", []string{"key"}, nil)
	limitStepsDesc       = prometheus.NewDesc("holdfast_limit_steps", "Steps under an exact key with a limit or a pause, by state (running or waiting).", []string{"key", "state"}, nil)
	unitRateDesc         = prometheus.NewDesc("holdfast_limit_unit_rate", "Amount of a unit that the steps of an exact key may use in one window.", []string{"key", "unit"}, nil)
	unitRateUsedDesc     = prometheus.NewDesc("holdfast_limit_unit_rate_used", "Amount of a unit that counts in the current window of such a rate.", []string{"key", "unit"}, nil)
	shareCapDesc         = prometheus.NewDesc("holdfast_share_cap", "Cap on the number or the bytes of a key's unfinished processes.", []string{"key", "resource"}, nil)
	shareUsedDesc        = prometheus.NewDesc("holdfast_share_used", "Number or bytes of the unfinished processes of a key with such a cap.", []string{"key", "resource"}, nil)
)

// Limits on label cardinality and length: the number of keys and of pauses that are exported, and
// the length of a pause reason.
const (
	maxKeysMeasured = 200
	maxReasonBytes  = 128
)

func collectLimits(out chan<- prometheus.Metric, records []registry.LimitRecord) {
	pauses, stepPauses := 0, 0
	for i, r := range records {
		gauge := func(desc *prometheus.Desc, value uint64, labels ...string) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), append([]string{r.Key}, labels...)...)
		}
		// A step's pause ends by itself, so it stays out of the metric that reveals forgotten ones.
		switch pause := r.Paused; {
		case pause == nil:
		case pause.UntilMs > 0 && stepPauses < maxKeysMeasured:
			stepPauses++
			gauge(limitPausedUntilDesc, (pause.UntilMs+999)/1000)
		case pause.UntilMs == 0 && pauses < maxKeysMeasured:
			pauses++
			gauge(limitPausedDesc, pause.AtMs/1000, strconv.FormatBool(r.Each), authorLabel(pause.By), rules.CutText(pause.Reason, maxReasonBytes))
		}
		if r.Each || i >= maxKeysMeasured {
			continue
		}
		gauge(limitRunningDesc, r.Running)
		gauge(limitHeldBackDesc, r.HeldBack)
		if r.Limit != nil && r.Limit.Running != nil {
			gauge(limitSlotsDesc, *r.Limit.Running)
		}
		steps := cmp.Or(r.Steps, new(registry.LimitSteps))
		gauge(limitStepsDesc, steps.Running, "running")
		gauge(limitStepsDesc, steps.Waiting, "waiting")
		if r.Limit == nil || r.Limit.UnitRates == nil {
			continue
		}
		for _, rate := range r.Limit.UnitRates.Rates {
			gauge(unitRateDesc, rate.Amount, rate.Unit)
			gauge(unitRateUsedDesc, rules.AmountOf(steps.Used, rate.Unit), rate.Unit)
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

// authorLabel keeps the names of people out of metrics, which many can read and few ever erase.
func authorLabel(by registry.Author) string {
	if strings.HasPrefix(by.Name, rules.PersonPrefix) {
		return "oidc"
	}
	return strings.ToValidUTF8(by.Name, "?")
}
