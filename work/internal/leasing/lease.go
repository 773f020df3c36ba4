package leasing

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// OwnCalls are the options of a worker's calls, which replace those of its handlers.
var OwnCalls = registry.CallOptions{LargeValues: true}

// WhileLeased returns a context that has the values of ctx, but is canceled only with the lease.
func (a *Attempt) WhileLeased(ctx context.Context) context.Context {
	return registry.WithOptions(WithValuesOf(a.Lease.Context(), ctx), OwnCalls)
}

// WithValuesOf costs much less than making values follow the cancellation of ctx with context.AfterFunc.
func WithValuesOf(ctx, values context.Context) context.Context {
	return mergedContext{ctx, context.WithoutCancel(values)}
}

type mergedContext struct {
	context.Context
	values context.Context
}

func (c mergedContext) Value(key any) any {
	if value := c.values.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}

// RetryWhileTrusted retries an idempotent write after transient errors, for as long as the lease is
// trusted.
func RetryWhileTrusted(writeCtx context.Context, lease *client.Lease, write func(context.Context) error) error {
	for tries := 1; ; tries++ {
		ctx, cancel := context.WithTimeout(writeCtx, lease.TrustLeft())
		err := write(ctx)
		cancel()
		if !retry.Transient(err) || retry.StateFull(err) {
			return err
		}
		wait := retry.Delay(registry.AsError(err), tries)
		if lease.TrustLeft() <= wait || !retry.Sleep(writeCtx, wait) {
			return err
		}
	}
}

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
