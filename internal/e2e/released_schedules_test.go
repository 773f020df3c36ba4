//go:build unix && slow

package e2e_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestStoredData_SchedulesOfTheFirstRelease: 0.1.0 stored no schedules, only the jobs that its workers
// submitted ahead of their time. The leader resumes after the last of those, and backfills the downtime.
func TestStoredData_SchedulesOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	const downtime = 10 * time.Second
	n := startReleasedNode(t, release.V0_1.Name()+".schedules.zip", ".", downtime)
	stop := startWorker(t, buildWorker(t, ".", "scheduled"), "today", n.addr)
	ticks := awaitTick(t, n.Client, n.killed.Add(downtime))
	checkEachTickRanOnce(t, ticks, readText(t, n.dir, "ran.txt")+stop())

	// This job is months from its time, and only the operator can withdraw it.
	const pending = "yearly-20270701T000000Z"
	if job, err := work.Status(t.Context(), n.Client, pending); err != nil || job.Runs.Attempts > 0 {
		t.Errorf("the job that was submitted ahead is %+v, %v", job, err)
	}
	if _, err := n.run(t, binary, "job", "cancel", pending); err != nil {
		t.Errorf("cancel the job that was submitted ahead: %v", err)
	}
}

// awaitTick waits until the schedule of testdata/scheduled has a job for a time after the given one, and
// all its jobs have finished. It returns them, oldest first.
func awaitTick(t *testing.T, c *client.Client, after time.Time) (ticks []registry.ProcessRecord) {
	t.Helper()
	nodetest.Eventually(t, fmt.Sprint("a run after ", after, " has finished"), func() error {
		page, err := c.ListProcesses(t.Context(), registry.ProcessListFilter{Status: registry.StatusAny}, registry.PageRequest{Size: registry.MaxPageSize})
		ticks = slices.DeleteFunc(page.Items, func(job registry.ProcessRecord) bool { return !strings.HasPrefix(job.ID, "tick-") })
		unfinished := slices.ContainsFunc(ticks, func(job registry.ProcessRecord) bool { return !job.Status.State.Terminal() })
		if len(ticks) == 0 || unfinished || !timeOfTick(ticks[len(ticks)-1]).After(after) {
			return errors.Join(err, fmt.Errorf("there are %d jobs", len(ticks)))
		}
		return nil
	})
	return ticks
}

func timeOfTick(job registry.ProcessRecord) time.Time {
	at, _ := cron.TimeOf(job.ID, "tick")
	return at
}

// checkEachTickRanOnce compares the jobs with the output of their workers.
func checkEachTickRanOnce(t *testing.T, ticks []registry.ProcessRecord, ran string) {
	t.Helper()
	for i, job := range ticks {
		id := cron.JobID("tick", timeOfTick(ticks[0]).Add(time.Duration(i)*time.Second))
		if job.ID != id || strings.Count(ran, id) != 1 {
			t.Fatalf("job %d is %s, want %s and one run of it; these ran:\n%s", i, job.ID, id, ran)
		}
	}
}
