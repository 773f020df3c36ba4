package work

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

// attempt is the state behind a [Run] that does not depend on the engine.
type attempt struct {
	leased
	worker *Worker
	engine engine
	// public is what the application gets.
	public *Run
	// handler is the current run of the handler, or nil before the first. The journal's lock guards the field.
	handler *handlerRun
	hooks   []Hooks
	// over is closed when the handler has returned, or its job is suspended while it runs on.
	over    chan struct{}
	endOnce sync.Once
	// supervisor is the goroutine that ends the attempt, unless the handler succeeds before it starts.
	supervisor delayedCall
	// reporting is set when the hooks and the observer get the outcome.
	reporting atomic.Bool

	mu sync.Mutex
	// cause is set by the first interrupt, which may come before the handler starts.
	cause error
	// These say why the attempt was interrupted.
	requested       jobs.Stop
	draining, ended bool
	// parking is what the suspended job waits for.
	parking *parking
	// aborted is set if the attempt ended for a reason that was not the handler's, such as a failed write.
	aborted bool
	cleanup cleanupEnd
	// unstorable is the error of a step whose result can never be stored.
	unstorable error
	// hangTimer is set once the attempt is over for the cluster.
	hangTimer *time.Timer
}

func (w *Worker) newAttempt(claim *registry.ClaimedProcess, began time.Duration) *attempt {
	run := new(Run)
	a := &run.attempt
	_, isClient := w.registry.(*client.Client)
	a.leased = leased{
		shared: &w.shared, owner: a, process: claim.Record, granted: claim.Lease, number: claim.Attempt, began: began,
		emptyLog: isClient && claim.EmptyLog, onlyReplays: w.checking != nil || w.dryRun != nil,
	}
	a.worker, a.public = w, run
	a.engine = chooseEngine(a)
	w.unwindEarlierHandler(a)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.runs[a] = struct{}{}
	return a
}

func (r *attempt) journalLoaded() { r.engine.afterFirstRead() }

func (r *attempt) journalChanged() { r.handler.notify() }

// unstorableResult returns the error of a step whose result can never be stored. If the handler then
// fails, with any error, the job is not retried, because that would repeat the step.
func (r *attempt) unstorableResult(step string, why error) error {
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

func (r *attempt) stopRequests() jobs.Stop {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requested
}

// stopRequested reports whether the job is to be canceled or abandoned.
func (r *attempt) stopRequested() bool { return r.stopRequests().Requested() }

// abortReason returns why this worker must start no further step, or nil. A cancel request is no such
// reason, because the handler may run clean-up steps.
func (r *attempt) abortReason() error {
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

func (r *attempt) parked() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.parking != nil
}

// interrupt cancels the handler's context, now or when it starts. note records
// why, under the lock.
func (r *attempt) interrupt(cause error, note func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	note()
	if r.cause == nil {
		r.cause = cause
	}
	if r.ended {
		r.noteOver()
	}
	r.engine.deliverCause()
}

// detach lets the attempt end without waiting for the handler.
func (r *attempt) detach() {
	r.endOnce.Do(func() { close(r.over) })
	r.supervisor.startNow()
}

// prepare returns a result if the handler must not run.
func (w *Worker) prepare(ctx, writeCtx context.Context, run *attempt) *result {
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

var errNotStarted = errors.New("interrupted before the handler started")

func (r *attempt) skipsHandler() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ended || r.draining || r.lease.Err() != nil || r.requested.SkipsHandler(&r.process, r.granted.Owner)
}

// recordStart records the start of the attempt. It returns a result if the handler must not run.
func (w *Worker) recordStart(writeCtx context.Context, run *attempt) *result {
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
func (r *attempt) startedByItsClaim() bool {
	return r.startedHere() && r.process.UpdatedAtMs == r.granted.ClaimedAtMs && r.process.AbandonRequest == nil && !r.process.Status.State.Terminal()
}

// startedHere reports whether this attempt was the first to start the job.
func (r *attempt) startedHere() bool {
	return r.process.FirstStarted != nil && r.process.FirstStarted.Owner.SameIncarnation(r.granted.Owner)
}

// mayHaveBegun reports whether this attempt may have started an owner_bound job. That is uncertain
// if the response to recordStart was lost.
func (r *attempt) mayHaveBegun() bool {
	return jobs.AtMostOnce(&r.process) && (r.process.FirstStarted == nil || r.startedHere())
}

func (r *attempt) report(outcome Outcome, now time.Duration) Settled {
	return Settled{JobID: r.process.ID, Kind: r.process.Identity.Kind, Attempt: r.number, Outcome: outcome, Took: now - r.began}
}

// stopsWaiting reports whether the attempt has to end, and so must not wait for memory or for the value
// store. A cleanup keeps waiting, since it has a time limit, and another attempt would repeat its step.
func (r *attempt) stopsWaiting() bool {
	return r.abortReason() != nil || r.stopRequests().Immediate(&r.process)
}

// checkSuspendable returns an error if the job cannot start again after a wait, or would repeat a step whose
// result could not be recorded.
func (r *attempt) checkSuspendable() error {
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
