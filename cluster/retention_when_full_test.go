// These tests span hours, and the race detector has no simulated time.
//go:build !race

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// runJob registers and finishes a process. cause may be empty.
func runJob(t *testing.T, n *Node, id, cause string, inputBytes int, output registry.ProcessAwaitOutput) {
	t.Helper()
	job := registration(id)
	job.Input.Metadata = registry.JSON(`"` + strings.Repeat("x", inputBytes) + `"`)
	if cause != "" {
		job.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: cause}
	}
	if _, err := n.RegisterProcess(t.Context(), job); err != nil {
		t.Fatalf("submit %s: %v", id, err)
	}
	if _, err := n.CompleteProcess(t.Context(), id, output, nil); err != nil {
		t.Fatalf("finish %s: %v", id, err)
	}
}

// The load is close to both bounds of the sizing rule: about 2.7 % of the quota each minute, so 27 % in
// the ten minutes after an election, and 65 % in the minimum age.
func TestWhenFull_TenTimesTheQuotaPassesThrough(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		const quota, jobBytes, jobs = 8 << 20, 54_000, 1560
		const interval, minAge = 15 * time.Second, 24 * time.Minute
		c := newTestCluster(t, 3, func(config *Config) {
			config.Limits.StateBytes, config.Limits.LagInterval = quota, time.Minute
			config.Timing = Timing{Heartbeat: 5 * time.Second, Election: 5 * time.Second, LeaderLease: 5 * time.Second, Commit: time.Second}
		})
		n := c.leader()
		rule := registry.RetentionRule{CompletedMs: 24 * hourMs, FailedMs: 720 * hourMs, WhenFullAfterMs: new(uint64(minAge.Milliseconds()))}
		c.eventually("the rule is set", func() bool { return n.SetRetention(t.Context(), rule) == nil })
		success := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
		mustRegister(t, n, "parent")
		runJob(t, n, "needed", "parent", 1, success)
		runJob(t, n, "failed", "", 1, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down"})

		var finished []time.Time
		var oldest int
		var peak uint64
		for i := range jobs {
			if i == jobs/2 {
				old := n.config.ID
				c.stop(old)
				n = c.leader()
				c.start(old, c.peers)
			}
			runJob(t, n, fmt.Sprint("job-", i), "", jobBytes, success)
			finished = append(finished, time.Now())
			peak = max(peak, n.replica.stateBytes())
			time.Sleep(interval)
			for ; n.replica.machine.Process(fmt.Sprint("job-", oldest)) == nil; oldest++ {
				if age := time.Since(finished[oldest]); age < minAge {
					t.Fatalf("job %d was deleted after %v", oldest, age)
				}
			}
		}

		for _, id := range []string{"parent", "needed", "failed"} {
			if n.replica.machine.Process(id) == nil {
				t.Errorf("%s was deleted", id)
			}
		}
		if peak < health.Share(quota, 95) {
			t.Errorf("the state peaked at %d bytes, so the new leader did not wait for ten minutes", peak)
		}
		if size := n.replica.stateBytes(); size < health.Share(quota, 69) || size > health.Share(quota, 70) {
			t.Errorf("the state has %d bytes, want just under 70 %% of %d", size, quota)
		}
		status, _ := n.NodeStatus(t.Context())
		youngest := time.Duration(status.YoungestDeletedMs) * time.Millisecond
		if retained := time.Since(finished[oldest]); (youngest - retained).Abs() > 2*interval {
			t.Errorf("the youngest deletion is reported as %v, but the oldest job is %v old", youngest, retained)
		}
		if !hasNotice(t, n, "retention", "repeated submit") || testutil.CollectAndCount(n, "holdfast_retention_youngest_deleted_seconds") != 1 {
			t.Error("the early deletions lack their finding or their metric")
		}
	})
}

func TestWhenFull_OutputStreamsKeepTheirPeriodAtTheRulesLevel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const quota = 1 << 20
		c := newTestCluster(t, 1, func(config *Config) { config.Limits.StateBytes = quota })
		n, success := c.leader(), registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}
		want := func(when string, retention time.Duration) {
			t.Helper()
			if got := n.streamRetention(); got != retention {
				t.Errorf("%s, streams are retained for %v", when, got)
			}
		}
		runJob(t, n, "large", "", quota*72/100, success)
		want("without a rule", minStreamRetention)
		rule := registry.RetentionRule{WhenFullAfterMs: new(uint64(hourMs))}
		c.eventually("the rule is set", func() bool { return n.SetRetention(t.Context(), rule) == nil })
		want("with the rule", DefaultStreamRetention)
		runJob(t, n, "more", "", quota/10, success)
		want("when the rule frees nothing", minStreamRetention)
	})
}

func TestRetention_NoticeUntilThereIsARule(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := newTestCluster(t, 1, nil).leader()
		if !hasNotice(t, n, "retention", "no retention rule") {
			t.Error("a cluster without a rule has no notice")
		}
		if err := n.SetRetention(t.Context(), registry.RetentionRule{CompletedMs: 24 * hourMs}); err != nil {
			t.Fatal(err)
		}
		if hasNotice(t, n, "retention", "") {
			t.Error("a cluster with a rule has a notice")
		}
	})
}

func TestHourlyMinimum_Slides(t *testing.T) {
	var m hourlyMinimum
	at := func(minute int64) time.Time { return time.Unix(60*minute, 0) }
	for i, value := range []uint64{5, 3, 9, 7} {
		m.add(at(10*int64(i)), value)
	}
	if got := []uint64{m.get(at(30)), m.get(at(71)), m.get(at(91))}; !slices.Equal(got, []uint64{3, 7, 0}) {
		t.Errorf("the minimums are %v", got)
	}
}
