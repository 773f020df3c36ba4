package work

import (
	"cmp"
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// This file runs the attempt at a workflow, from its middleware to the result that the worker stores.

// workflowLanguage marks the jobs whose journals only this package can replay.
const workflowLanguage = "go"

type workflowHandler struct {
	main    func(ctx context.Context, run *Run, input registry.JSON) (any, error)
	version uint32
}

// runWorkflow takes the place of a plain handler's passes.
func (w *Worker) runWorkflow(run *Run) (output registry.ProcessAwaitOutput, err error) {
	ctx, cancel := context.WithCancelCause(run.lease.Context())
	defer cancel(nil)
	h := &workflowHost{run: run, ctx: ctx, textSources: make(map[registry.StreamText]bool)}
	defer func() {
		if panicked := recover(); panicked != nil {
			err = panicError(panicked)
		}
		h.finish(err)
		h.reportReplay(err)
	}()
	if err := h.begin(cancel); err != nil {
		return output, err
	}
	err = w.throughMiddleware(ctx, run, h.runEngine)
	// Middleware can replace only the error of the workflow's own function.
	switch err = cmp.Or(h.halted, h.interruption(), err); err {
	case nil:
		return h.pass.checkedSuccess(h.ending.Value)
	case ErrContinueAsNew:
		if h.ending.NextInput != nil {
			return output, nil
		}
	}
	return output, err
}

// runEngine runs the attempt only once, even if middleware calls it again.
func (h *workflowHost) runEngine(ctx context.Context) error {
	h.engine.Lock()
	defer h.engine.Unlock()
	if !h.hasRun {
		h.hasRun = true
		h.Verifies = jobs.Verifies(ctx)
		defer h.haltWith(ctx)()
		if ctx.Done() != h.ctx.Done() { // middleware may have detached it from the lease
			defer h.haltWith(h.ctx)()
		}
		h.ending, h.halted = h.Run(ctx)
		if h.halted = handlerError(h.halted); h.halted != nil {
			h.ending = workflow.Ending{}
		}
	}
	return cmp.Or(h.halted, h.interruption(), h.ending.Err)
}

func (h *workflowHost) haltWith(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() { h.Halt(context.Cause(ctx)) })
}

// interruption returns what middleware sees of a workflow that is suspended, canceled or continued as new.
func (h *workflowHost) interruption() error {
	switch {
	case h.ending.Awaits != nil:
		return ErrWaiting
	case h.ending.Verdict != nil && h.Workflow().CancelReason() != nil:
		return ErrCancelRequested
	case h.ending.NextInput != nil:
		return ErrContinueAsNew
	}
	return nil
}

// begin reads the input and the journal, and creates the engine's attempt.
func (h *workflowHost) begin(cancel context.CancelCauseFunc) error {
	run, j := h.run, &h.run.journal
	handler := run.worker.workflows[run.Kind()]
	h.pass = &pass{run: run, cancel: cancel}
	h.pass.root = stepRun{pass: h.pass, ctx: h.ctx}
	h.call = h.newCall()
	h.pass.submitEnds = make(map[string]submitEnds)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pass = h.pass
	if jobs.AtMostOnce(&run.process) {
		return Fail(FailureInvalidStep, errors.New("an at-most-once job cannot run as a workflow: register a plain handler for its kind, or use work.StepOnce"))
	}
	var input registry.JSON
	err := h.call.read(h.ctx, 1)
	if err == nil {
		j.unlocked(func() { input, err = run.inputOf(&run.process) })
	}
	if err != nil {
		return err
	}
	h.pass.startReplay()
	h.seen = j.read
	h.Attempt = workflow.NewAttempt(h, workflow.Config{
		Job: &run.process, Lease: &run.granted, Journal: h.pass.replay, Inherited: j.inherited,
		Main:    func(ctx context.Context) (any, error) { return handler.main(ctx, run, input) },
		Version: handler.version, CancelCause: ErrCancelRequested, Grace: run.worker.stopTimeout,
		OnlyReplays: run.worker.checking != nil || run.worker.dryRun != nil,
	})
	run.workflow = h
	run.start(h.noteInterrupt, false)
	return nil
}

// noteInterrupt is called with the run's lock. Only a request to cancel the job is an input.
func (h *workflowHost) noteInterrupt(cause error) {
	if run := h.run; run.draining || run.ended || run.requested.Abandon != nil {
		h.Halt(cause)
		h.pass.cancel(cause)
	}
	h.Notify()
}

// finish leaves what the worker needs for the attempt's last write.
func (h *workflowHost) finish(err error) {
	run, p := h.run, h.pass
	run.journal.mu.Lock()
	defer run.journal.mu.Unlock()
	p.finishing, p.returned, p.nextInput = true, true, h.ending.NextInput
	for _, ends := range p.submitEnds { // of the children that were not stored
		run.journal.mu.afterUnlock(func() { ends.call(Job{}, cmp.Or(err, errReturned)) })
	}
	if run.journal.origin != nil && (err == nil || h.ending.Verdict != nil) {
		run.worker.journals.forget(run.ID())
	}
	run.mu.Lock()
	defer run.mu.Unlock()
	run.aborted = true // so that an unfinished cleanup is resumed
	if problem := h.ending.Err; problem != nil && !isCancellation(problem) {
		run.cleanup.problem = problem
	}
	if awaits := h.ending.Awaits; awaits != nil {
		request := awaits.Parking(h.seen, false)
		run.parking = &parking{preferred: request, fallback: request}
	}
}

// hasVerdict reports whether the workflow has failed for good, or was canceled. h may be nil.
func (h *workflowHost) hasVerdict() bool { return h != nil && h.ending.Verdict != nil }

// finalResult ends the job of such a workflow. Spec 17.5.
func (h *workflowHost) finalResult(err error) result {
	run, verdict := h.run, h.ending.Verdict
	stop := run.stopRequests()
	stop.Cancel = cmp.Or(stop.Cancel, h.Workflow().CancelReason()) // a continue can keep the cancellation without its request
	end := jobs.End{Output: stop.Output(&run.process, false, nowMs())}
	run.warnOfFailedCleanup(end.Output)
	if end.Output == nil {
		failure := h.FailureOf(err)
		run.worker.addTraceback(failure, err, nil)
		failure.Final = false // every such failure is, so only its causes can tell whether the job needs attention
		end.Output = cmp.Or(jobs.AfterFailure(&run.process, h.Journal.Journal, failure).Output, new(journal.Failed(failure.Code, failure.Message)))
		if note := end.TracebackNote(&run.process, failure); note != nil {
			run.recordLastNote(note)
		}
	}
	if stop.Abandon == nil { // an abandoned job has no place for a verdict
		journal.AddVerdict(end.Output, verdict.Discard, string(verdict.Obstacle))
	}
	return endWith(end, err)
}

// reportReplay gives the end of a workflow to a deploy check or replay test. The engine has compared the calls.
func (h *workflowHost) reportReplay(err error) {
	check, dryRun := h.run.worker.checking, h.run.worker.dryRun
	fits := err == nil || errors.Is(err, ErrWaiting)
	switch {
	case check != nil && fits:
		check.observed.Stopped = true
	case check != nil:
		check.noteFailure(h.FailureOf(err))
	case dryRun != nil && fits:
		dryRun.Returned(nil, "", err)
	case dryRun != nil:
		dryRun.Returned(nil, h.FailureOf(err).Code, err)
	}
}
