package work

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/registry"
)

// Submission is a job for SubmitAll. Its fields are the arguments of Submit.
type Submission struct {
	Kind    string
	Input   any
	Options []Option
}

// submitting is how many jobs SubmitAll submits at a time. The cluster writes such
// calls together.
const submitting = 32

// SubmitAll submits many jobs, and returns them in the same order. After an error
// it begins with no other job. Those that were not submitted have no ID in the
// result. Give each an id, and submit them all again: see ID. Errors: as for
// Submit.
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
			if cause := recover(); cause != nil { // by an option, or the JSON form of an input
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
	// The others come in any order. AwaitChildren counts on this one to be the youngest.
	if last >= 0 && !failed.Load() {
		submit(last)
	}
	if cause := panicked.Load(); cause != nil {
		panic(*cause) // here the caller can recover, as a worker does
	}
	return jobs, errors.Join(errs...)
}

// AwaitChildren is AwaitChild for many jobs, and returns their results in the order
// of the ids. It waits until all have ended. If some ended without a result, the
// error has the *Failure of each, and the other results are there.
//
// The handler starts again a few times at most, however many there are, because it
// waits for the last one first. Submit them in a [Do], with SubmitAll and
// CausedBy. Errors:
// ErrWaiting, *Failure, NotFound.
func AwaitChildren[T any](ctx context.Context, run *Run, ids ...string) ([]T, error) {
	results := make([]T, len(ids))
	var failures []error
	for i := len(ids) - 1; i >= 0; i-- {
		result, err := AwaitChild[T](ctx, run, ids[i])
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
