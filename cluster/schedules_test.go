package cluster

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestSchedules_OneJobPerTimeAcrossLeaders: the leadership changes just when a time has come.
func TestSchedules_OneJobPerTimeAcrossLeaders(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		c := newTimeCluster(t, 3)
		n := c.leader()
		job := registration("hourly")
		job.Disposition = registry.Rerunnable
		record, err := n.SetSchedule(t.Context(), registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "0 * * * *", Registration: job}}})
		if err != nil {
			t.Fatal(err)
		}
		next := record.NextMs
		jobs := func() (times []uint64) {
			t.Helper()
			list, err := n.ListProcesses(t.Context(), registry.ProcessListFilter{Status: registry.StatusAny, IDPrefix: "hourly-"}, registry.PageRequest{})
			if err != nil {
				t.Fatal(err)
			}
			for _, record := range list.Items {
				times = append(times, record.CreatedAtMs/hourMs*hourMs)
			}
			return times
		}
		var want []uint64
		c.pass(next - n.NowMs())
		for i := range 4 {
			want = append(want, next+uint64(i)*hourMs)
			if i%2 == 1 {
				n = c.move(n, map[string]string{"n1": "n2", "n2": "n1", "n3": "n1"}[n.config.ID], false, 0)
			}
			c.eventually("the job is there", func() bool { return len(jobs()) > i })
			// Somebody takes it, or the next ones would wait for that.
			claimed, err := n.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 1, Limit: 1})
			if err != nil || len(claimed) != 1 {
				t.Fatalf("%d jobs were handed out (%v)", len(claimed), err)
			}
			if _, err := n.CompleteProcess(t.Context(), claimed[0].Record.ID, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil); err != nil {
				t.Fatal(err)
			}
			c.pass(hourMs)
		}
		if got := jobs()[:4]; !slices.Equal(got, want) {
			t.Errorf("jobs at %d, want %d", got, want)
		}
	})
}
