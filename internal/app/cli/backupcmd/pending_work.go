package backupcmd

import (
	"context"
	"fmt"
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
		old.Read(func(v fsm.View) { page, err = v.ListProcesses(registry.ProcessListFilter{}, request) })
		return page, err
	}
	for job, err := range registry.Each(ctx, list) {
		if err != nil {
			return pending, err
		}
		pending.Jobs = append(pending.Jobs, pendingJob{job.ID, job.Identity.Kind, job.FirstStarted != nil, job.Parent != nil && !job.Parent.Detached})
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

func (p *pendingWork) summary() string {
	text := fmt.Sprintf("The lost cluster may already have run %s, and the runs of %s.",
		ui.Count(len(p.Jobs), "unfinished job"), ui.Count(len(p.Schedules), "schedule"))
	if p.Held {
		return text + " All jobs are held, including new ones."
	}
	return text + " They will run again, even their at-most-once steps. To check them first, recover with --hold."
}

func (p *pendingWork) rows(t *ui.Table) {
	if !p.Held && len(p.Jobs)+len(p.Schedules) == 0 {
		return
	}
	t.Line("")
	t.Line(p.summary())
	if len(p.Jobs) > 0 {
		t.Row("JOB", "KIND", "STARTED", "CHILD")
	}
	for _, job := range p.Jobs[:min(len(p.Jobs), maxShown)] {
		t.Row(job.ID, job.Kind, fmt.Sprint(job.Started), fmt.Sprint(job.Child))
	}
	if more := len(p.Jobs) - maxShown; more > 0 {
		t.Line(fmt.Sprintf("and %d more; once the node is running, list all with: holdfast job list", more))
	}
	if len(p.Schedules) > 0 {
		t.Row("SCHEDULE", "KIND", "BACKFILLED SINCE")
	}
	for _, schedule := range p.Schedules {
		t.Row(schedule.Name, schedule.Kind, ui.Time(schedule.SinceMs))
	}
	if p.Held {
		t.Line("End the jobs that have already run with `holdfast job cancel ID --force`, a parent before its children, then lift the hold: holdfast limit resume " + rules.HoldKey)
	}
}
