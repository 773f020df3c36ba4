package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// The causes with which a handler's context is canceled, besides [client.ErrLeaseLost] and
// [ErrWaiting]. Read them with [context.Cause].
var (
	// ErrCancelRequested means that [Cancel] was called. The job finishes as cancelled.
	ErrCancelRequested = errors.New("job cancellation requested")
	// ErrAbandonRequested means that an abandon request was stored. The job finishes as abandoned.
	ErrAbandonRequested = errors.New("job abandonment requested")
	// ErrDraining means that the worker is shutting down and its drain timeout has passed.
	ErrDraining = errors.New("worker is shutting down")
	// ErrProcessEnded means that another client has finished the job.
	ErrProcessEnded = errors.New("job was finished by another client")
)

// Run is one attempt at a job, as passed to its handler. All methods are safe for concurrent use.
//
// The Run of a workflow with [KeepInMemory] follows its current attempt.
type Run struct {
	attempt attempt
	// latest is a workflow's current attempt. The Run of a kept workflow has only an engine in attempt.
	latest atomic.Pointer[attempt]
}

func (r *Run) current() *attempt { return cmp.Or(r.latest.Load(), &r.attempt) }

// ID returns the ID of the job.
func (r *Run) ID() string { return r.current().Process.ID }

// Kind returns the kind of the job.
func (r *Run) Kind() string { return r.current().Process.Identity.Kind }

// Labels returns a copy of the job's labels: see [Label].
func (r *Run) Labels() map[string]string { return labelMap(r.current().Process.Policy.Labels) }

// Process returns the job's registry record as of the start of the attempt. A large input is only
// referred to; see [registry.LargeValue].
func (r *Run) Process() registry.ProcessRecord { return r.current().Process }

// Attempt returns how many times the job has been dispatched, starting at 1. Resuming after a
// suspension counts as a dispatch, so this is not the number of failures.
func (r *Run) Attempt() uint64 { return r.current().Number }

// Lease returns the attempt's lease. Pass its fencing token, run.Lease().Fence().FencingToken, to
// external stores so that they can reject a superseded worker. The worker releases the lease; the
// handler must not.
func (r *Run) Lease() *client.Lease { return r.current().Lease }

// Progress stores value, as JSON, as the job's progress, for [Status] and [Watch] to read. In a workflow's
// own code it returns at once, and the job's next write stores the latest value.
//
// In a step or a plain handler, each call is a replicated write, counts against
// [registry.MaxEventsPerProcess], and waits while the cluster's state is full. If the value can never be
// stored, the error is non-retryable, and a handler that returns it fails the job with [FailureOutput].
func (r *Run) Progress(value any) error {
	payload, err := encodeWhole("progress", value)
	if err != nil {
		return Fail(FailureOutput, fmt.Errorf("the progress cannot be stored: %w", err))
	}
	if r.current().engine.defersProgress(payload) {
		return nil
	}
	return r.current().storeProgress(payload)
}

// CancelRequested reports whether cancellation of the job was requested, and the reason, if any.
// A handler learns of it when its context is canceled.
func (r *Run) CancelRequested() (reason string, requested bool) {
	if r.current().engine == nil { // an application's test may pass a zero Run to its handler
		return "", false
	}
	return reasonOf(r.current().engine.cancelReason())
}

// AbandonRequested reports whether an abandon request was made for the job, and the reason, if any.
func (r *Run) AbandonRequested() (reason string, requested bool) {
	return reasonOf(r.current().stopRequests().Abandon)
}

// Replaying reports whether the handler is repeating code that an earlier run has passed. It is false
// in a step's function, which never runs as a replay. Use it to skip a metric, and never to choose a call.
func (r *Run) Replaying(ctx context.Context) bool {
	return r != nil && r.current().engine.replaying(ctx)
}

// ErrWaiting means that the job is suspended. The calls of a workflow never return it: see [HandleWorkflow].
//
// In a plain job, it is returned by waits, and by steps in a long backoff.
// Any call can return it while the cluster's state is full or its value store is unavailable.
// Return it from the handler. The job then holds no worker and has not failed. When it can proceed,
// the handler is replayed from the top, perhaps on another worker, and gets the recorded outcomes.
var ErrWaiting = leasing.ErrWaiting
