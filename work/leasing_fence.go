package work

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (r *leased) checkFence(ctx context.Context) (status registry.FenceStatus, clusterID string, err error) {
	fences, ok := r.shared.registry.(registry.Fences)
	if !ok {
		return status, "", r.shared.code(rules.FailureUnsupported, errors.New("a SQL step needs a registry that implements registry.Fences"))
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
func (r *leased) mayHaveTimedOut() bool {
	leftMs, limited := jobs.TimeLeftMs(&r.process, r.granted.ClaimedAtMs)
	_, checksFences := r.shared.registry.(registry.Fences)
	return limited && checksFences && r.shared.clock()-r.sent >= time.Duration(leftMs)*time.Millisecond
}
