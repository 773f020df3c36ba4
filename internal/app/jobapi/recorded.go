package jobapi

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// RecordedAttempt returns what a poll would give a worker for the next attempt at a recorded job, with
// the whole journal. It needs no node.
func RecordedAttempt(ctx context.Context, h *journal.History) (*pb.JobAttempt, error) {
	job := rehearsal.Reopened(h.Record)
	if !rules.HasTurns(&job) { // the worker of a check declares no language
		job.Runs.Language = ""
	}
	lease := &pb.JobLease{JobId: job.ID, Token: "rehearsal", FencingToken: rehearsal.FencingToken, Inherited: uint64(len(h.Events))}
	attempt := attemptOf(&job, lease, job.Runs.Attempts)
	attempt.Traced, attempt.ConfirmStart = true, false
	if attempt.Workflow != nil {
		event := func(sequence uint64) *registry.ProcessEvent { return &h.Events[sequence-1] }
		attempt.Workflow.Continued = awaitsContinued(&job, lease.Inherited, event)
	}
	children := make(recordedChildren, len(h.Children))
	for _, child := range h.Children {
		children[child.ID] = child
	}
	whole, entries := journal.New(), make([]*journal.Entry, len(h.Events))
	for i := range h.Events {
		entries[i] = whole.Extend(&h.Events[i])
	}
	for _, entry := range entries {
		part, err := partOf(ctx, children, &job, entry, func() (*journal.Journal, error) { return whole, nil })
		if err != nil {
			return nil, err
		}
		attempt.Journal = append(attempt.Journal, part.Journal...)
		attempt.Trace = append(attempt.Trace, part.Trace...)
	}
	return attempt, nil
}

// RecordedFailedJob returns what a failure handler would read of the failed job. It needs no node.
func RecordedFailedJob(record *registry.ProcessRecord) *pb.Job {
	job := jobOf(record)
	job.Input, job.LargeInput = inputOf(record)
	return job
}

type recordedChildren map[string]registry.ProcessRecord

func (c recordedChildren) GetProcess(_ context.Context, id string) (registry.ProcessRecord, error) {
	child, found := c[id]
	if !found {
		return child, registry.ErrNotFound
	}
	return child, nil
}
