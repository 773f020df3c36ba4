package leasing

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// CheckFence asks the cluster whether the lease is live, and whether the job has timed out.
func (a *Attempt) CheckFence(ctx context.Context) (status registry.FenceStatus, clusterID string, err error) {
	fences, ok := a.Shared.Registry.(registry.Fences)
	if !ok {
		return status, "", a.Shared.Code(rules.FailureUnsupported, errors.New("a SQL step needs a registry that implements registry.Fences"))
	}
	options := OwnCalls
	options.Answer = new(registry.AnswerInfo)
	err = RetryWhileTrusted(registry.WithOptions(ctx, options), a.Lease, func(ctx context.Context) (err error) {
		status, err = fences.CheckFence(ctx, a.ID(), a.Granted.FencingToken)
		return err
	})
	return status, options.Answer.ClusterID, err
}

// MayHaveTimedOut reports whether the cluster has to be asked about the job's total timeout.
func (a *Attempt) MayHaveTimedOut() bool {
	leftMs, limited := jobs.TimeLeftMs(&a.Process, a.Granted.ClaimedAtMs)
	_, checksFences := a.Shared.Registry.(registry.Fences)
	return limited && checksFences && a.Shared.Clock()-a.Sent >= time.Duration(leftMs)*time.Millisecond
}
