package workflow

import (
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file waits for a job that was submitted instead of spawned, as work.AwaitChild does. Spec 9.7.

// jobPollMs is how often a job wakes while it awaits more such jobs than a suspension can name.
const jobPollMs = 60_000

// AwaitedJob is the state of such a wait.
type AwaitedJob struct {
	ID string
	// Siblings has the jobs, including this one, that all have to finish before a replay is worthwhile. It is
	// nil unless they are probably caused by the waiting job.
	Siblings []string
	// Output is set once the job has finished, at EndedMs. It is final only if the job has succeeded, since a
	// failed one may be continued.
	Output    registry.JSON
	EndedMs   uint64
	Succeeded bool
	// WasRead is set after the first read.
	WasRead bool
}

// AwaitJob returns the call that has the job's output, which is the same in every wait for that job.
func (w *Workflow) AwaitJob(ctx context.Context, job *AwaitedJob) (*Call, error) {
	path := journal.Path("").Child(rules.AwaitStep + job.ID)
	c := w.calls[path]
	if c == nil {
		c = &Call{Kind: journal.KindCounted, Path: path, job: job}
		w.Make(ctx, c)
	} else if !c.Done() && !slices.Equal(c.job.Siblings, job.Siblings) {
		c.job.Siblings = nil // one of the waits can proceed without those
	}
	_, err := w.Select(ctx, &c.Future)
	return c, err
}

func (a *Attempt) readJobs(calls []awaitedCall) error {
	// A result that is known precedes the end of any job that was unfinished, so those need not be read yet.
	hasResult := slices.ContainsFunc(calls, func(c awaitedCall) bool { return c.job != nil && c.job.Succeeded && !c.item.isHeld() })
	for _, c := range calls {
		if c.job == nil || c.job.Succeeded || hasResult && c.job.WasRead && c.job.Output == nil {
			continue
		}
		if err := a.host.ReadJob(c.job); err != nil {
			return err
		}
		c.job.WasRead = true
	}
	return nil
}

func (job *AwaitedJob) state(path journal.Path) jobs.WaitState {
	if job.Output == nil {
		return jobs.WaitState{Condition: jobs.Condition{JobID: job.ID}}
	}
	outcome := &journal.Entry{Kind: journal.KindCounted, Path: path, Name: path.String(), N: 1, Value: job.Output}
	return jobs.WaitState{Outcome: outcome, Readiness: journal.Readiness{ReadyMs: job.EndedMs}}
}

// suspension returns the end of an attempt that has to wait. A suspension can name many jobs that this one has
// caused, but only one other. The cluster knows which those are, so the ending has a fallback.
func (a *Attempt) suspension(awaits jobs.Condition) Ending {
	preferred, fallback := awaits, awaits
	if awaits.JobID == "" {
		return Ending{Awaits: &preferred, Fallback: &fallback}
	}
	var awaited []*AwaitedJob
	seen := make(map[*AwaitedJob]bool)
	for _, c := range a.live.awaitedCalls() {
		if c.job != nil && !seen[c.job] {
			seen[c.job] = true
			awaited = append(awaited, c.job)
		}
	}
	poll := jobs.Condition{UntilMs: a.host.NowMs() + jobPollMs}
	if len(awaited) > 1 {
		fallback.Add(poll)
	}
	preferred.JobID = ""
	for _, job := range awaited {
		switch {
		case len(job.Siblings) > 1 || job.Siblings != nil && len(awaited) > 1:
			preferred.Add(jobs.Condition{Children: []registry.ChildWait{{ProcessIDs: job.Siblings}}})
		case preferred.JobID == "":
			preferred.JobID = job.ID
		default:
			preferred.Add(poll)
		}
	}
	return Ending{Awaits: &preferred, Fallback: &fallback}
}
