package backupcmd

import (
	"context"
	"fmt"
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
	Held      bool              `json:"held,omitempty"`
	Jobs      []pendingJob      `json:"unfinished_jobs,omitempty"`
	Schedules []pendingSchedule `json:"backfilled_schedules,omitempty"`
}

type pendingJob struct {
	ID      string `json:"id"`
	Kind    string `json:"kind"`
	Started bool   `json:"started"`
	Child   bool   `json:"child"`
	// ExternallyOwned is set for a process that no worker runs. The text omits it.
	ExternallyOwned bool `json:"externally_owned,omitempty"`
}

type pendingSchedule struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	// SinceMs is the first run that the state has no job for.
	SinceMs uint64 `json:"since_ms"`
}

func findPendingWork(ctx context.Context, old *cluster.OldState, hold bool) (pendingWork, error) {
	var pending pendingWork
	list := func(_ context.Context, request registry.PageRequest) (page registry.Page[registry.ProcessRecord], err error) {
		old.Read(func(v fsm.View) { page, err = v.WithoutLocks().ListProcesses(registry.ProcessListFilter{}, request) })
		return page, err
	}
	for job, err := range registry.Each(ctx, list) {
		if err != nil {
			return pending, err
		}
		pending.Jobs = append(pending.Jobs, pendingJob{
			ID: job.ID, Kind: job.Identity.Kind, Started: job.FirstStarted != nil,
			Child: job.Parent != nil && !job.Parent.Detached, ExternallyOwned: job.Disposition == registry.ExternallyOwned,
		})
	}
	nowMs := uint64(time.Now().UnixMilli())
	old.Read(func(v fsm.View) {
		pending.Held = hold || v.Holds()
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
	text := fmt.Sprintf("The lost cluster may already have run %s, and the runs of %s.",
		ui.Count(len(p.runnable()), "unfinished job"), ui.Count(len(p.Schedules), "schedule"))
	if p.Held {
		return text + " All jobs are held, including new ones."
	}
	return text + " They will run again, even their at-most-once steps. To check them first, recover with --hold."
}

func (p *pendingWork) rows(t *ui.Table) {
	jobs := p.runnable()
	if !p.Held && len(jobs)+len(p.Schedules) == 0 {
		return
	}
	t.Line("")
	t.Line(p.summary())
	if len(jobs) > 0 {
		t.Row("JOB", "KIND", "STARTED", "CHILD")
	}
	for _, job := range jobs[:min(len(jobs), maxShown)] {
		t.Row(job.ID, job.Kind, fmt.Sprint(job.Started), fmt.Sprint(job.Child))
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
	if p.Held {
		t.Line("End the jobs that have already run with `holdfast job cancel ID --force`, a parent before its children, then lift the hold: holdfast limit resume " + rules.HoldKey)
	}
}
