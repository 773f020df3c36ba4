package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// OnFailure names the job's failure handler: each time the job fails permanently, times out or is
// abandoned, the cluster creates one job of that kind for [HandleFailure]. A cancellation creates none.
// The caller must be allowed to submit the kind.
func OnFailure(kind string) Option { return jobs.Options{OnFailure: &kind}.Apply }

// FailedJob is what a failure handler learns of the job that has failed.
type FailedJob[In any] struct {
	// ID and Kind identify the job.
	ID, Kind string
	// State is [registry.StateFailed] or [registry.StateAbandoned].
	State registry.ProcessState
	// Code and Message are as in [Failure], except that an abandoned job has the code "abandoned",
	// and that Message is never empty.
	Code, Message string

	attempt  *attempt
	input    registry.JSON
	inputErr error
}

// Input decodes the failed job's input. An input that does not decode, or that the value store has lost,
// may be why the job has failed, so a handler should do what it can without one.
func (f FailedJob[In]) Input() (in In, err error) {
	if f.inputErr != nil {
		return in, f.inputErr
	}
	return decodeInput[In](f.attempt, f.input)
}

// HandleFailure is [HandleWith] for a kind that other jobs name with [OnFailure]. fn is an ordinary
// handler, which may have steps and is retried. The worker's token must also cover the kinds of the failed
// jobs. A job that was submitted directly fails with [FailureNoFailedJob], and fn is not called.
func HandleFailure[In any](w *Worker, kind string, fn func(ctx context.Context, run *Run, failed FailedJob[In]) error, opts ...HandlerOption) {
	if fn == nil {
		w.handle(kind, nil) // Run reports the misuse
		return
	}
	w.handle(kind, func(ctx context.Context, run *Run) (any, error) {
		record, err := run.attempt.readFailedJob()
		if err != nil {
			return nil, err
		}
		state, output := record.Status.State, record.Status.AwaitOutput
		failed := FailedJob[In]{
			ID: record.ID, Kind: record.Identity.Kind, State: state,
			Code: cmp.Or(output.Code, state.String()), Message: cmp.Or(output.Message, "the job ended as "+state.String()), attempt: &run.attempt,
		}
		failed.input, failed.inputErr = run.attempt.InputOf(&record)
		if failed.inputErr != nil && failureOf(failed.inputErr).Code != FailureValueLost {
			return nil, failed.inputErr
		}
		return nil, fn(ctx, run, failed)
	}, opts...)
}

// deniedSnooze is how long a failure job waits after a worker was not allowed to read the failed job.
const deniedSnooze = 30 * time.Second

// readFailedJob returns the finished job whose failure this one handles.
func (a *attempt) readFailedJob() (record registry.ProcessRecord, err error) {
	link := a.Process.Runs.FailureOf
	if link == nil {
		return record, Fail(FailureNoFailedJob, fmt.Errorf("kind %q is a failure handler: name it in the option on_failure of another job, instead of submitting it", a.Kind()))
	}
	record, err = getJob(registry.WithReadLevel(a.Lease.Context(), registry.Linearizable), a.worker.registry, link.ProcessID)
	switch {
	case errors.Is(err, registry.ErrPermissionDenied) && a.worker.checking == nil:
		// The handler must not run out of attempts before an operator has replaced the token.
		a.worker.logger.Error("cannot read the failed job; give the worker a token that also covers its kind", "job", a.ID(), "failed_job", link.ProcessID, "error", err)
		return record, Snooze(deniedSnooze)
	case err != nil:
		return record, fmt.Errorf("cannot read the failed job `%s`: %w", link.ProcessID, err)
	case record.Life != link.Life || record.Status.AwaitOutput == nil:
		return record, Fail(FailureNoFailedJob, fmt.Errorf("job `%s` has been resumed or replaced since its failure", link.ProcessID))
	}
	return record, nil
}
