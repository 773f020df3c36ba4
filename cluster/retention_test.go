package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestRetention_DeletesExpiredProcesses: also when nobody writes, so that the state's
// clock stands, and the next leader goes on with it.
func TestRetention_DeletesExpiredProcesses(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c := newTimeCluster(t, 3)
		n := c.leader()
		if err := n.SetRetention(t.Context(), registry.RetentionRule{CompletedMs: registry.MinRetentionMs}); err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"first", "second"} {
			mustRegister(t, n, id)
			if _, err := n.CompleteProcess(t.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil); err != nil {
				t.Fatal(err)
			}
			c.pass(registry.MinRetentionMs)
			c.eventually("it is deleted", func() bool { return n.replica.machine.Process(id) == nil })
			next := "n1"
			if n.config.ID == next {
				next = "n2"
			}
			n = c.move(n, next, false, 0)
		}
	})
}

func TestRetention_NewLeaderReportsGracePeriod(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.retention = time.Hour })
		status := c.leader().ownStatus()
		if wait := time.Duration(status.RetentionWaitMs) * time.Millisecond; wait <= 9*time.Hour || wait > retentionGrace*time.Hour {
			t.Errorf("retention begins in %v, want nearly %d intervals", wait, retentionGrace)
		}
	})
}

func TestRetention_DeletesArchivedProcessesDuringGracePeriod(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.retention = 3 * time.Second })
		n, ctx := c.leader(), t.Context()
		c.eventually("the archive is registered", func() bool { return n.RegisterArchive(ctx, "a", "") == nil })
		mustRegister(t, n, "p")
		_, err := n.CompleteProcess(ctx, "p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
		page, readErr := n.ReadBacklog(ctx, registry.ArchiveCursor{}, 0)
		if err := errors.Join(err, readErr); err != nil {
			t.Fatal(err)
		}
		// The rule comes after the advance, so only the periodic pass can apply it.
		if err := errors.Join(
			n.AdvanceArchive(ctx, registry.ArchiveProgress{ID: "a", Holder: "h", Stored: page.Finishes[0].Cursor}),
			n.SetRetention(ctx, registry.RetentionRule{CompletedArchived: true}),
		); err != nil {
			t.Fatal(err)
		}
		c.eventually("it is deleted", func() bool { return n.replica.machine.Process("p") == nil })
		if n.retentionWait() == 0 {
			t.Error("it was deleted only after the pause")
		}
	})
}

func TestArchiveBacklog_ShowsInMetricsFindingsAndErrors(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, func(config *Config) { config.Limits.StateBytes = 1 << 20 })
		n, ctx := c.leader(), t.Context()
		c.eventually("the archive is registered", func() bool { return n.RegisterArchive(ctx, "a", "") == nil })
		mustRegister(t, n, "p")
		result := registry.JSON(`"` + strings.Repeat("x", 600_000) + `"`) // the payload and the output each hold it
		_, err := n.CompleteProcess(ctx, "p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: result}, nil)
		report, pruneErr := n.PruneTerminalProcesses(ctx, 1<<62)
		if err := errors.Join(err, pruneErr); err != nil || report.PrunedProcesses != 1 {
			t.Fatalf("%+v, %v", report, err)
		}

		if _, err := n.RegisterProcess(ctx, journal.NewJob("q", "job", registry.JSON("1"))); !errors.Is(err, registry.ErrQuotaExceeded) || !strings.Contains(err.Error(), "the archive") {
			t.Errorf("a registration after the prune: %v", err)
		}
		status, err := n.ClusterStatus(ctx)
		if !slices.ContainsFunc(status.Findings, func(f registry.Finding) bool { return f.Check == "archive" }) {
			t.Errorf("the findings are %+v, %v", status.Findings, err)
		}
		metrics := prometheus.NewRegistry()
		metrics.MustRegister(n)
		c.eventually("the gauges show the backlog", func() bool {
			families, _ := metrics.Gather()
			gauges := make(map[string]float64)
			for _, family := range families {
				gauges[family.GetName()] = family.Metric[0].GetGauge().GetValue()
			}
			return gauges["holdfast_archive_backlog"] == 1 && gauges["holdfast_archive_backlog_bytes"] > 1<<20 && gauges["holdfast_archive_lag_seconds"] > 0
		})
	})
}
