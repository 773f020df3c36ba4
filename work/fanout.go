package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// Submission is one job for [SubmitAll]. Its fields are the arguments of [Submit].
type Submission struct {
	Kind    string
	Input   any
	Options []Option
}

// SubmitAll submits jobs concurrently and returns them in the same order. Jobs that share a [Serial],
// [Unique] or [Debounce] key are submitted one after another, in the order of the list.
//
// It is not atomic: after an error it starts no further submission, and jobs that were not submitted
// have an empty ID in the result. If every job has an [ID], it is safe to call SubmitAll again with
// the whole list. Errors are as for [Submit].
func SubmitAll(ctx context.Context, r registry.Registry, submissions []Submission) ([]Job, error) {
	if err := present(ctx, "registry", r); err != nil {
		return nil, err
	}
	concurrency := jobs.DirectConcurrency
	if _, isClient := r.(*client.Client); isClient {
		concurrency = jobs.ClientConcurrency
	}
	build := func(i int) (registry.ProcessRegistration, error) {
		return newRegistration(submissions[i].Kind, submissions[i].Input, submissions[i].Options)
	}
	submit := func(job registry.ProcessRegistration) (Job, error) { return registerObserved(ctx, r, job) }
	return jobs.SubmitAll(len(submissions), concurrency, build, submit)
}

// AwaitChildren is the fan-in of [AwaitChild]: it waits until all the jobs have finished, and
// returns their results in the order of ids. If some did not succeed, the error joins the
// [*Failure] of each, and the results of the others are still returned.
//
// Submit the jobs inside a [Do], with [SubmitAll] and [CausedBy], and return only their IDs from it.
// The handler is then replayed once, however many there are. For other jobs, and before the cluster
// has storage format 3, it may be replayed once for each. [Spawn] and [All] are simpler and faster.
//
// Errors: [ErrWaiting], [*Failure], [registry.ErrNotFound].
func AwaitChildren[T any](ctx context.Context, run *Run, ids ...string) ([]T, error) {
	results := make([]T, len(ids))
	var failures []error
	for i := len(ids) - 1; i >= 0; i-- {
		var siblings []string
		if i > 0 {
			siblings = ids[max(0, i+1-registry.MaxChildren) : i+1]
		}
		result, err := awaitChild[T](ctx, run, ids[i], siblings)
		var failure *Failure
		if err != nil && !errors.As(err, &failure) {
			return nil, err
		}
		results[i] = result
		if failure != nil {
			failures = append(failures, failure)
		}
	}
	return results, errors.Join(failures...)
}
