package work

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/registry"
)

// Submission is one job for [SubmitAll]. Its fields are the arguments of [Submit].
type Submission struct {
	Kind    string
	Input   any
	Options []Option
}

// submitting is how many submissions SubmitAll keeps in flight. The cluster commits concurrent
// writes together.
const submitting = 32

// SubmitAll submits jobs concurrently and returns them in the same order. It is not atomic: after
// an error it starts no further submission, and jobs that were not submitted have an empty ID in
// the result. If every job has an [ID], it is safe to call SubmitAll again with the whole list.
// Errors are as for [Submit].
func SubmitAll(ctx context.Context, r registry.Registry, submissions []Submission) ([]Job, error) {
	if err := present(ctx, "registry", r); err != nil {
		return nil, err
	}
	jobs, errs := make([]Job, len(submissions)), make([]error, len(submissions))
	next := make(chan int)
	var working sync.WaitGroup
	var failed atomic.Bool
	var panicked atomic.Pointer[any]
	submit := func(i int) {
		defer func() {
			if cause := recover(); cause != nil { // raised by an option or an input's MarshalJSON
				panicked.Store(&cause)
				failed.Store(true)
			}
		}()
		s := submissions[i]
		if jobs[i], errs[i] = Submit(ctx, r, s.Kind, s.Input, s.Options...); errs[i] != nil {
			failed.Store(true)
		}
	}
	for range min(submitting, len(submissions)) {
		working.Go(func() {
			for i := range next {
				submit(i)
			}
		})
	}
	last := len(submissions) - 1
	for i := 0; i < last && !failed.Load(); i++ {
		next <- i
	}
	close(next)
	working.Wait()
	// The others are created in any order. AwaitChildren relies on this job being the newest.
	if last >= 0 && !failed.Load() {
		submit(last)
	}
	if cause := panicked.Load(); cause != nil {
		panic(*cause) // here the caller can recover, as a worker does
	}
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
		if results[i] = result; failure != nil {
			failures = append(failures, failure)
		}
	}
	return results, errors.Join(failures...)
}
