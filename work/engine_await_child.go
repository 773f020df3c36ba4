package work

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (r *plainRun) awaitChild(ctx context.Context, id string, siblings []string) (registry.ProcessAwaitOutput, error) {
	ctx = unwatched(ctx)
	c := r.enter(ctx, deprecatedCall)
	defer c.leave()
	output, err := countedStep(ctx, c, rules.AwaitStep+id, func(ctx context.Context) (registry.ProcessAwaitOutput, error) {
		return awaitOutput(ctx, r, id, siblings)
	})
	if errors.Is(err, registry.ErrLifeEnded) {
		// The child was continued before its failure was recorded. A second call in this run would
		// record the first as failed, so a replay has to read the child again.
		err = c.block(ctx, &wait{Condition: jobs.Condition{JobID: id}, ready: func() bool { return false }})
	}
	return output, err
}

// awaitOutput returns the output of another job, and blocks until it has one.
func awaitOutput(ctx context.Context, run *plainRun, id string, siblings []string) (none registry.ProcessAwaitOutput, err error) {
	child, err := getJob(ctx, run.worker.registry, id)
	if err == nil && child.Status.AwaitOutput == nil {
		err = handlerError(run.checkDeadlock(ctx, &child, siblings))
	}
	if err != nil {
		return none, err
	}
	if cause := child.Provenance.CausedBy; siblings == nil && cause != nil && cause.ProcessID == run.ID() {
		siblings = []string{id}
	}
	if child.Status.AwaitOutput != nil && child.LargeResult == nil {
		return *child.Status.AwaitOutput, nil
	}
	ctx = unwatched(ctx)
	c := run.enter(ctx, deprecatedCall)
	defer c.leave()
	if child.Status.AwaitOutput == nil {
		w := &wait{Condition: jobs.Condition{JobID: id}, siblings: siblings, ready: func() bool { return child.Status.AwaitOutput != nil }}
		w.poll = func() {
			var latest registry.ProcessRecord
			run.Journal.Unlocked(func() { latest, _ = getJob(ctx, run.worker.registry, id) })
			child = latest
		}
		if err := c.awaitEvent(ctx, w); err != nil {
			return none, err
		}
	}
	output := *child.Status.AwaitOutput
	if at := largeResultOf(&child); at != nil {
		output.Value, err = c.download(*at)
	}
	return output, err
}

// checkDeadlock returns an error if a job, or one of the siblings that the suspension also waits for,
// cannot start before this one has finished.
func (r *plainRun) checkDeadlock(ctx context.Context, child *registry.ProcessRecord, siblings []string) error {
	err := jobs.CheckDeadlock(ctx, r.worker.registry, &r.Process, child)
	if mayHoldKey := r.Process.Serial != nil || r.Process.Parent != nil; err != nil || siblings == nil || !mayHoldKey {
		return err
	}
	for sibling, err := range r.causedJobs(ctx) {
		if err == nil && sibling.SerialWait != nil && slices.Contains(siblings, sibling.ID) {
			err = jobs.CheckDeadlock(ctx, r.worker.registry, &r.Process, &sibling)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// causedJobs yields the jobs that this one has spawned, or submitted with [CausedBy].
func (r *plainRun) causedJobs(ctx context.Context) iter.Seq2[registry.ProcessRecord, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		page.Size = registry.MaxPageSize
		return r.worker.registry.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: r.Process.ID}, page)
	})
}
