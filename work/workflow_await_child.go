package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

func (h *workflowHost) awaitChild(ctx context.Context, id string, siblings []string) (output registry.ProcessAwaitOutput, err error) {
	w, err := h.enterWorkflow(ctx)
	if err != nil {
		return output, err
	}
	made, err := w.AwaitJob(ctx, &workflow.AwaitedJob{ID: id, Siblings: siblings})
	if err = cmp.Or(err, made.Err); err != nil {
		return output, err
	}
	if err := output.UnmarshalJSON(made.Value); err != nil {
		w.Fail(Code(FailureStepChanged, err))
	}
	return output, nil
}

func (h *workflowHost) ReadJob(awaited *workflow.AwaitedJob) error {
	a := h.attempt
	var job registry.ProcessRecord
	err := leasing.RetryWhileTrusted(h.ctx, a.Lease, func(ctx context.Context) (err error) {
		job, err = getJob(ctx, a.worker.registry, awaited.ID)
		if err == nil && job.Status.AwaitOutput == nil {
			err = a.checkDeadlock(ctx, &job, awaited)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("cannot await job `%s`: %w", awaited.ID, handlerError(err))
	}
	if cause := job.Provenance.CausedBy; awaited.Siblings == nil && cause != nil && cause.ProcessID == a.ID() {
		awaited.Siblings = []string{job.ID}
	}
	awaited.Output = nil // the job may have been continued
	if job.Status.AwaitOutput == nil {
		return nil
	}
	output := *job.Status.AwaitOutput
	if at := largeResultOf(&job); at != nil {
		err = h.blocking(false, func(c *baseCall) (err error) {
			output.Value, err = c.download(*at)
			return err
		})
	}
	if err == nil {
		awaited.EndedMs, awaited.Succeeded = job.EndedAtMs, output.Kind == registry.OutputSuccess
		awaited.Output, err = journal.Marshal(output)
	}
	return err
}

// checkDeadlock returns an error if a job, or one of the siblings that the suspension also waits for,
// cannot start before this one has finished.
func (a *attempt) checkDeadlock(ctx context.Context, child *registry.ProcessRecord, awaited *workflow.AwaitedJob) error {
	err := jobs.CheckDeadlock(ctx, a.worker.registry, &a.Process, child)
	mayHoldKey := a.Process.Serial != nil || a.Process.Parent != nil
	if err != nil || !mayHoldKey || len(awaited.Siblings) < 2 || awaited.WasRead { // a list is too costly for each poll
		return err
	}
	pages := func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		page.Size = registry.MaxPageSize
		return a.worker.registry.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: a.ID()}, page)
	}
	for sibling, err := range registry.Each(ctx, pages) {
		if err == nil && sibling.SerialWait != nil && slices.Contains(awaited.Siblings, sibling.ID) {
			err = jobs.CheckDeadlock(ctx, a.worker.registry, &a.Process, &sibling)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
