package jobapi

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// adopt prepares the attempt of a worker with a language at a job that has no turns. If that worker could
// not replay the journal exactly, adopt returns the job to the workers without a language.
func (s *Service) adopt(ctx context.Context, job *registry.ProcessRecord, out *pb.JobAttempt) (adopted bool, err error) {
	j, err := s.journals.open(ctx, job)
	if err != nil {
		return false, err
	}
	reason := j.Unadoptable(journal.LastContinue(job))
	cleansUp := j.HasBegunCleanup(job)
	if len(j.Entries()) > 0 {
		out.Workflow.WithoutTurns = new(true)
	}
	j.Unlock()
	failure := &registry.RunFailure{Code: rules.FailureJournalOutdated, Message: journal.CleanupBegunMessage}
	switch {
	case cleansUp:
	case reason == "" || job.Runs.Lenient:
		return true, nil
	default:
		failure.Message = journal.Truncate(journal.OutdatedMessage("it has " + reason))
	}
	return false, s.node.ReleaseForRetry(ctx, (&attempt{lease: out.Lease}).completion(), registry.Retry{Failure: failure, Uncounted: true})
}
