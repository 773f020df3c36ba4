package work

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// unstorableResult returns the error of a step whose result can never be stored. If the handler then
// fails, with any error, the job is not retried, because that would repeat the step.
func (r *Run) unstorableResult(step string, why error) error {
	err := Fail(FailureOutput, fmt.Errorf("the result of step %q cannot be stored: %w", step, why))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unstorable = err
	return err
}

func reasonOf(request *string) (string, bool) {
	if request == nil {
		return "", false
	}
	return *request, true
}

func (r *Run) stopRequests() jobs.Stop {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requested
}

// stopRequested reports whether the job is to be canceled or abandoned.
func (r *Run) stopRequested() bool { return r.stopRequests().Requested() }

// abortReason returns why this worker must start no further step, or nil. A cancel request is no such
// reason, because the handler may run clean-up steps.
func (r *Run) abortReason() error {
	if err := r.lease.Err(); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.ended:
		return ErrProcessEnded
	case r.draining:
		return ErrDraining
	}
	return nil
}

func (r *Run) parked() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.parking != nil
}

// interrupt cancels the handler's context, now or when it starts. note records
// why, under the lock.
func (r *Run) interrupt(cause error, note func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	note()
	if r.cause == nil {
		r.cause = cause
	}
	if r.ended {
		r.noteOver()
	}
	r.deliverCause()
}

// start cancels the context at once if the run was interrupted before.
func (r *Run) start(stop context.CancelCauseFunc, withholdsCancel bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stop, r.withholdsCancel = stop, withholdsCancel
	r.deliverCause()
}

// deliverCause cancels the handler's context if there is a reason. The caller holds the lock.
func (r *Run) deliverCause() {
	onlyCanceled := r.cause == ErrCancelRequested && !r.draining && !r.ended && r.requested.Abandon == nil
	switch {
	case r.stop == nil || r.cause == nil:
	case onlyCanceled && r.withholdsCancel:
		r.limitWithholding()
	default:
		r.stop(r.cause)
	}
}

// detach lets the attempt end without waiting for the handler.
func (r *Run) detach() {
	r.endOnce.Do(func() { close(r.over) })
	r.supervisor.startNow()
}

func (w *Worker) newRun(claim *registry.ClaimedProcess, began time.Duration) *Run {
	run := &Run{worker: w, registry: w.registry, process: claim.Record, granted: claim.Lease, attempt: claim.Attempt, began: began}
	w.unwindSuspended(claim.Record.ID)
	_, isClient := w.registry.(*client.Client)
	run.emptyLog = isClient && claim.EmptyLog
	w.mu.Lock()
	defer w.mu.Unlock()
	w.runs[run] = struct{}{}
	return run
}

// prepare returns a result if the handler must not run.
func (w *Worker) prepare(ctx, writeCtx context.Context, run *Run) *result {
	if ctx.Err() != nil {
		// The worker began to shut down while the claim was in flight.
		run.interrupt(ErrDraining, func() { run.draining = true })
		return &result{outcome: OutcomeReleased}
	}
	run.noteRequests(jobs.Stop{Cancel: jobs.StopOf(&run.process).Cancel})
	if !run.startedByItsClaim() {
		if end := w.recordStart(writeCtx, run); end != nil {
			return end
		}
		if err := w.checkRequests(run.whileLeased(writeCtx), run); err != nil {
			w.logger.Debug("failed to check for cancel and abandon requests", "job", run.process.ID, "error", err)
		}
	}
	if run.skipsHandler() {
		return new(run.resultOf(errNotStarted))
	}
	return nil
}

// handlerResult returns the result of an attempt whose handler has run.
func (r *Run) handlerResult(output *registry.ProcessAwaitOutput, err error) result {
	if err != nil && r.workflow.hasVerdict() {
		return r.workflow.finalResult(err)
	}
	if err != nil || r.parked() {
		return r.resultOf(err)
	}
	if err := r.recordUndelivered(); err != nil {
		return r.resultOf(err)
	}
	if input := r.nextInput(); input != nil {
		return result{outcome: OutcomeContinued, nextInput: input}
	}
	r.reportUnused()
	if output.Kind != registry.OutputSuccess { // the result cannot be encoded
		err = errors.New(output.Message)
	}
	return endWith(jobs.End{Output: output}, err)
}

var errNotStarted = errors.New("interrupted before the handler started")

func (r *Run) skipsHandler() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended || r.draining || r.lease.Err() != nil || r.requested.SkipsHandler(&r.process, r.granted.Owner)
}

// recordStart records the start of the attempt. It returns a result if the handler must not run.
func (w *Worker) recordStart(writeCtx context.Context, run *Run) *result {
	err := retryWhileTrusted(writeCtx, run.lease, func(ctx context.Context) error {
		record, err := run.lease.RecordFirstStarted(ctx, run.granted.ClaimedAtMs)
		if err == nil {
			run.process = record
		}
		return err
	})
	switch {
	case err != nil:
		return &result{outcome: OutcomeLost, err: err}
	case run.process.Status.State.Terminal():
		return &result{outcome: OutcomeReleased, err: ErrProcessEnded}
	case jobs.AtMostOnce(&run.process) && !run.startedHere():
		// Only the owner that started the job may run it. Spec A21.
		return &result{outcome: OutcomeReleased, err: fmt.Errorf("job was already started by owner %q", run.process.FirstStarted.Owner.OwnerID)}
	}
	return nil
}

// startedByItsClaim reports whether the claim recorded the start, which implies that it found no
// cancel or abandon request. A retried claim returns a newer record, which may have changed since.
func (r *Run) startedByItsClaim() bool {
	return r.startedHere() && r.process.UpdatedAtMs == r.granted.ClaimedAtMs && r.process.AbandonRequest == nil && !r.process.Status.State.Terminal()
}

// startedHere reports whether this attempt was the first to start the job.
func (r *Run) startedHere() bool {
	return r.process.FirstStarted != nil && r.process.FirstStarted.Owner.SameIncarnation(r.granted.Owner)
}

// mayHaveBegun reports whether this attempt may have started an owner_bound job. That is uncertain
// if the response to recordStart was lost.
func (r *Run) mayHaveBegun() bool {
	return jobs.AtMostOnce(&r.process) && (r.process.FirstStarted == nil || r.startedHere())
}

func (r *Run) report(outcome Outcome, now time.Duration) Settled {
	return Settled{JobID: r.process.ID, Kind: r.process.Identity.Kind, Attempt: r.attempt, Outcome: outcome, Took: now - r.began}
}

// stopsWaiting reports whether the attempt has to end, and so must not wait for memory or for the value
// store. A cleanup keeps waiting, since it has a time limit, and another attempt would repeat its step.
func (r *Run) stopsWaiting() bool {
	return r.abortReason() != nil || r.stopRequests().Immediate(&r.process)
}

// checkSuspendable returns an error if the job cannot start again after a wait, or would repeat a step whose
// result could not be recorded.
func (r *Run) checkSuspendable() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unstorable != nil {
		return r.unstorable
	}
	if jobs.AtMostOnce(&r.process) {
		return Fail(FailureCannotWait, fmt.Errorf("%v, or wait in the worker with client.AwaitEvent", jobs.ErrAtMostOnce))
	}
	return nil
}
