package work

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// Submission is one job for [SubmitAll]. Its fields are the arguments of [Submit].
type Submission struct {
	Kind    string
	Input   any
	Options []Option
}

// submitting is how many submissions SubmitAll keeps in flight. The cluster commits concurrent
// writes together, and a [client.Client] also sends them together.
const (
	submitting       = 32
	submittingShared = 3 * registry.MaxBatchOperations
)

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
	jobs, errs := make([]Job, len(submissions)), make([]error, len(submissions))
	var working sync.WaitGroup
	defer working.Wait() // an option or an input's MarshalJSON may panic
	var failed atomic.Bool
	slots := make(chan struct{}, submitting)
	if _, isClient := r.(*client.Client); isClient {
		slots = make(chan struct{}, submittingShared)
	}
	// latest has, for each key, a channel that is closed when its latest submission is over.
	latest := make(map[string]chan struct{})
	for i, s := range submissions {
		// AwaitChildren relies on the last job being the newest.
		if i == len(submissions)-1 {
			working.Wait()
		}
		slots <- struct{}{}
		if failed.Load() {
			break
		}
		registration, err := newRegistration(s.Kind, s.Input, s.Options)
		errs[i] = err
		if err != nil {
			break
		}
		done := make(chan struct{})
		var earlier []chan struct{}
		for _, key := range keysOf(&registration) {
			if before := latest[key]; before != nil {
				earlier = append(earlier, before)
			}
			latest[key] = done
		}
		working.Go(func() {
			defer func() { close(done); <-slots }()
			for _, before := range earlier {
				<-before
				if failed.Load() {
					return
				}
			}
			if jobs[i], errs[i] = registerObserved(ctx, r, registration); errs[i] != nil {
				failed.Store(true)
			}
		})
	}
	working.Wait()
	return jobs, errors.Join(errs...)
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
