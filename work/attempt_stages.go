package work

import (
	"context"
	"errors"
	"runtime/pprof"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file takes an attempt from its claim to the release of its lease. No goroutine waits for a short
// handler that succeeds, or for its result to be stored, because thousands of waiting stacks would cost
// more than such jobs. So each stage calls the next one, possibly in another goroutine. ADR 0037.

// attempt is the state that the stages hand on.
type attempt struct {
	run *Run
	// ctx is canceled when the worker begins to shut down, and writeCtx when it must stop writing.
	ctx, writeCtx context.Context
	hookEnds      runEnds
	// done is called last.
	done func()

	// output and err are the handler's. They may be read once returned is closed.
	output   registry.ProcessAwaitOutput
	err      error
	returned chan struct{}
	end      result
}

// begin needs a goroutine of its own, which it gives to the handler. That is never reused, since a
// handler may lock it to its thread, or end it.
func (a *attempt) begin(sent time.Duration) {
	run, w := a.run, a.run.worker
	run.sent = sent
	run.hooks = hooksOf(a.writeCtx)
	a.writeCtx, a.hookEnds = run.beginHooks(a.writeCtx, nil)
	lease, err := client.Keep(a.writeCtx, w.registry, run.granted, sent, w.leaseTTL)
	if err != nil {
		// The handler was not started, so another worker may get the process.
		_ = w.registry.CompleteProcessLease(a.writeCtx, registry.ProcessLeaseCompletion{ProcessID: run.process.ID, LeaseToken: run.granted.LeaseToken})
		a.end = result{outcome: OutcomeLost, err: err}
		a.conclude()
		return
	}
	w.mu.Lock()
	run.lease = lease
	w.mu.Unlock()
	if end := w.prepare(a.ctx, a.writeCtx, run); end != nil {
		a.store(*end)
	} else if a.runHandler() {
		pprof.SetGoroutineLabels(a.writeCtx) // the next attempts must not inherit the handler's
		a.store(run.handlerResult(&a.output, nil))
	}
}

// runHandler reports whether the handler has succeeded before the supervisor started. In any other
// case, including runtime.Goexit, the supervisor ends the attempt.
func (a *attempt) runHandler() (unsupervised bool) {
	run, w := a.run, a.run.worker
	run.mu.Lock()
	run.over = make(chan struct{})
	run.mu.Unlock()
	w.awaitEarlierHandler(run)
	a.returned = make(chan struct{})
	run.supervisor.schedule(w.followDelay(), a.supervise)
	defer run.detach()
	defer close(a.returned)
	w.runPasses(run, &a.output, &a.err)
	return a.err == nil && run.supervisor.cancel()
}

// supervise watches for requests until the handler has returned, or its job is suspended.
func (a *attempt) supervise() {
	run, w := a.run, a.run.worker
	pprof.SetGoroutineLabels(a.writeCtx) // the handler may have started this goroutine
	w.followRequests(a.writeCtx, run, run.over)
	<-run.over
	if hasHappened(a.returned) {
		a.store(run.handlerResult(&a.output, a.err))
		return
	}
	w.noteRunningOn(run, a.returned)
	a.store(run.resultOf(ErrWaiting))
}

// store writes the result, and releases the lease.
func (a *attempt) store(end result) {
	run, w := a.run, a.run.worker
	a.end = end
	run.releaseRunningSteps(a.writeCtx)
	run.flushText(0)
	if end.FailsJob(&run.process) || errors.Is(end.err, errTimedOut) {
		run.warnOfUnreadSignals()
	}
	if end.outcome == OutcomeCompleted {
		run.unstoredBytes.Add(int64(len(end.Output.Value)))
		if run.slots.Prefetches {
			run.slots.HoldResult(&run.slot, len(end.Output.Value)+run.heldBytes())
		}
	}
	if _, isClient := w.registry.(*client.Client); isClient && end.outcome == OutcomeCompleted && len(end.Output.Value) <= registry.MaxJSONBytes {
		run.lease.CompleteAndReleaseAsync(a.writeCtx, *end.Output, a.afterFirstTry)
		return
	}
	w.finishAttempt(a.writeCtx, run, &a.end)
	a.conclude()
}

// afterFirstTry is called with the error of the first try to store a success.
func (a *attempt) afterFirstTry(err error) {
	if err != nil {
		a.end.firstTry = err
		a.run.worker.finishAttempt(a.writeCtx, a.run, &a.end)
	}
	a.conclude()
}

// conclude reports the outcome, and frees what the attempt holds.
func (a *attempt) conclude() {
	run, w, end := a.run, a.run.worker, &a.end
	defer a.done()
	defer run.slots.FreeLease(&run.slot)
	defer w.forgetRun(run)
	run.followSuspension(a.ctx, end.outcome)
	w.recordDrained(run, end.outcome)
	run.reporting.Store(true)
	a.hookEnds.call(end.outcome, end.failureCode(), end.err)
	w.report(run.report(end.outcome, w.clock()), end.err)
}

func (w *Worker) forgetRun(run *Run) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.runs, run)
}

// delayedCall calls a function at most once, in a goroutine of its own. After schedule, it is safe for
// concurrent use.
type delayedCall struct {
	fn    func()
	timer *time.Timer
	// decided is set once the call has been started or canceled.
	decided atomic.Bool
}

func (d *delayedCall) schedule(delay time.Duration, fn func()) {
	d.fn = fn
	if delay == 0 {
		d.startNow()
		return
	}
	d.timer = time.AfterFunc(delay, func() {
		if d.decided.CompareAndSwap(false, true) {
			fn()
		}
	})
}

// startNow starts the call, unless it has been started or canceled.
func (d *delayedCall) startNow() {
	if d.cancel() {
		go d.fn()
	}
}

// cancel returns false if the call has been started or canceled before.
func (d *delayedCall) cancel() bool {
	if !d.decided.CompareAndSwap(false, true) {
		return false
	}
	if d.timer != nil {
		d.timer.Stop()
	}
	return true
}

// hasHappened reports whether a channel that stands for an event is closed.
func hasHappened(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
