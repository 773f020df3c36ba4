package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

func (r *Run) checkFence(ctx context.Context) (status registry.FenceStatus, clusterID string, err error) {
	fences, ok := r.registry.(registry.Fences)
	if !ok {
		return status, "", Code(FailureUnsupported, errors.New("a SQL step needs a registry that implements registry.Fences"))
	}
	options := ownCalls
	options.Answer = new(registry.AnswerInfo)
	err = retryWhileTrusted(registry.WithOptions(ctx, options), r.lease, func(ctx context.Context) (err error) {
		status, err = fences.CheckFence(ctx, r.ID(), r.granted.FencingToken)
		return err
	})
	return status, options.Answer.ClusterID, err
}

// mayHaveTimedOut reports whether the cluster has to be asked about the job's total timeout.
func (r *Run) mayHaveTimedOut() bool {
	leftMs, limited := jobs.TimeLeftMs(&r.process, r.granted.ClaimedAtMs)
	_, checksFences := r.registry.(registry.Fences)
	return limited && checksFences && r.worker.clock()-r.sent >= durationOf(leftMs)
}
