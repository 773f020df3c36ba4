package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// pendingWork is what a recovered cluster will run, although the lost one may have run it already.
type pendingWork struct {
	// Held is set unless the command has only completed an interrupted recovery.
	Held      bool              `json:"held,omitempty"`
	Jobs      []pendingJob      `json:"unfinished_jobs,omitempty"`
	Schedules []pendingSchedule `json:"backfilled_schedules,omitempty"`
}

type pendingJob struct {
	ID      string `json:"id"`
	Kind    string `json:"kind"`
	Started bool   `json:"started"`
	Child   bool   `json:"child"`
	// Running means that the job had a live lease.
	Running     bool   `json:"running"`
	UpdatedAtMs uint64 `json:"updated_at_ms"`
	// ExternallyOwned is set for a process that no worker runs. The text omits it.
	ExternallyOwned bool `json:"externally_owned,omitempty"`
}

// activeAtMs orders the jobs by how likely the lost cluster is to have run them further.
func (j pendingJob) activeAtMs() uint64 {
	if j.Running {
		return math.MaxUint64
	}
	return j.UpdatedAtMs
}

type pendingSchedule struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	// SinceMs is the first run that the state has no job for.
	SinceMs uint64 `json:"since_ms"`
}

func findPendingWork(ctx context.Context, old *cluster.OldState) (pendingWork, error) {
	pending := pendingWork{Held: true}
	list := func(_ context.Context, request registry.PageRequest) (page registry.Page[registry.ProcessRecord], err error) {
		old.Read(func(v fsm.View) { page, err = v.WithoutLocks().ListProcesses(registry.ProcessListFilter{}, request) })
		return page, err
	}
	for job, err := range registry.Each(ctx, list) {
		if err != nil {
			return pending, err
		}
		var lease *registry.ProcessLease
		old.Read(func(v fsm.View) { lease = v.Lease(job.ID, nil) })
		pending.Jobs = append(pending.Jobs, pendingJob{
			Running: lease != nil && lease.ExpiresAtMs > old.ClockMs, UpdatedAtMs: job.UpdatedAtMs,
			ID: job.ID, Kind: job.Identity.Kind, Started: job.FirstStarted != nil,
			Child: job.Parent != nil && !job.Parent.Detached, ExternallyOwned: job.Disposition == registry.ExternallyOwned,
		})
	}
	slices.SortStableFunc(pending.Jobs, func(a, b pendingJob) int { return cmp.Compare(b.activeAtMs(), a.activeAtMs()) })
	nowMs := uint64(time.Now().UnixMilli())
	old.Read(func(v fsm.View) {
		for _, row := range v.Schedules("") {
			if row.Paused == nil && row.NextMs > 0 && row.NextMs <= nowMs {
				pending.Schedules = append(pending.Schedules, pendingSchedule{row.Key.Name, row.Key.Kind, row.NextMs})
			}
		}
	})
	return pending, nil
}

// runnable omits the externally owned processes, which the cluster will not run again.
func (p *pendingWork) runnable() []pendingJob {
	return slices.DeleteFunc(slices.Clone(p.Jobs), func(job pendingJob) bool { return job.ExternallyOwned })
}

func (p *pendingWork) summary() string {
	return fmt.Sprintf("The lost cluster may already have run %s, and the runs of %s. All jobs are held, including new ones.",
		ui.Count(len(p.runnable()), "unfinished job"), ui.Count(len(p.Schedules), "schedule"))
}

// kindRows counts the jobs of each kind.
func kindRows(t *ui.Table, jobs []pendingJob) {
	unfinished, running := make(map[string]uint64), make(map[string]uint64)
	for _, job := range jobs {
		unfinished[job.Kind]++
		if job.Running {
			running[job.Kind]++
		}
	}
	t.Row("KIND", "UNFINISHED", "RUNNING")
	for _, kind := range slices.Sorted(maps.Keys(unfinished)) {
		t.Row(kind, ui.Number(unfinished[kind]), ui.Number(running[kind]))
	}
}

func (p *pendingWork) rows(t *ui.Table) {
	if !p.Held {
		return
	}
	jobs := p.runnable()
	t.Line("")
	t.Line(p.summary())
	if len(jobs) > 0 {
		kindRows(t, jobs)
		t.Line("")
		t.Row("JOB", "KIND", "RUNNING", "UPDATED", "STARTED", "CHILD")
	}
	for _, job := range jobs[:min(len(jobs), maxShown)] {
		t.Row(job.ID, job.Kind, fmt.Sprint(job.Running), ui.Time(job.UpdatedAtMs), fmt.Sprint(job.Started), fmt.Sprint(job.Child))
	}
	if more := len(jobs) - maxShown; more > 0 {
		t.Line(fmt.Sprintf("and %d more; once the node is running, list all with: holdfast job list", more))
	}
	if len(p.Schedules) > 0 {
		t.Row("SCHEDULE", "KIND", "BACKFILLED SINCE")
	}
	for _, schedule := range p.Schedules {
		t.Row(schedule.Name, schedule.Kind, ui.Time(schedule.SinceMs))
	}
	if omitted := len(p.Jobs) - len(jobs); omitted > 0 {
		t.Line(fmt.Sprintf("Externally owned processes are not listed: %d. Their owners may have to complete them again.", omitted))
	}
	t.Line("End the jobs that have already run with `holdfast job cancel ID --force`, a parent before its children, then lift the hold: holdfast limit resume " + rules.HoldKey)
}
