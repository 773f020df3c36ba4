package cluster

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestOutbox_ShowsInMetricsAndFindings(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, nil)
		n, ctx := c.leader(), t.Context()
		var lease registry.OutboxLease
		c.eventually("the outbox is acquired", func() bool {
			var err error
			lease, err = n.AcquireOutbox(ctx, registry.OutboxClaim{Name: "shop", DatabaseID: "d", Description: "sqlite:/app.db", Holder: "relay", TTLMs: 60_000})
			return err == nil
		})
		backlog := registry.OutboxBacklog{Rows: 5, Delayed: 4, Rejected: 3, LagMs: 2000, Problem: "no access to private-table"}
		if _, err := n.DeliverOutbox(ctx, registry.OutboxDelivery{Name: "shop", FencingToken: lease.FencingToken, Sequence: 1, TTLMs: 60_000, Backlog: backlog}); err != nil {
			t.Fatal(err)
		}

		for caller, want := range map[*registry.Caller]bool{
			nil:                           true,
			{Role: registry.RoleMonitor}:  true,
			{Role: registry.RoleObserver}: true,
			{Role: registry.RoleApp, Kinds: []string{"mail"}}: false,
			{Role: registry.RoleSubmitter, Outbox: "shop"}:    false,
			{Role: registry.RoleArchiver}:                     false,
			{Role: registry.RoleBackup}:                       false,
		} {
			status, err := n.ClusterStatus(registry.WithOptions(ctx, registry.CallOptions{Caller: caller}))
			if err != nil || strings.Contains(fmt.Sprint(status.Findings), "outbox shop") != want {
				t.Errorf("%+v sees %+v, %v", caller, status.Findings, err)
			}
		}

		metrics := prometheus.NewRegistry()
		metrics.MustRegister(n)
		families, err := metrics.Gather()
		got := make(map[string]float64)
		for _, family := range families {
			name, ok := strings.CutPrefix(family.GetName(), "holdfast_outbox_")
			if ok && name != "last_report_seconds" {
				got[name] = family.Metric[0].GetGauge().GetValue()
			}
		}
		want := map[string]float64{"rows": 5, "delayed_rows": 4, "rejected_rows": 3, "lag_seconds": 2, "failing": 1, "accepted_rows_total": 0}
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("the metrics are %v, %v; want %v", got, err, want)
		}
	})
}
