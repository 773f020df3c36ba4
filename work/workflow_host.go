package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// workflowHost implements [workflow.Host] with what plain jobs use too: the worker's copy of the journal,
// its transfers and value checks, and the way in which it runs a step's function.
type workflowHost struct {
	*workflow.Attempt
	run *Run
	ctx context.Context
	// pass has the state of those shared parts. It orders and suspends nothing.
	pass *pass
	// call serves the attempt and its branches, which take turns. Each run of a step has its own.
	call *call
	// engine is held while the attempt runs, which sets the next three fields.
	engine sync.Mutex
	hasRun bool
	ending workflow.Ending
	halted error
	// seen is the last event that the waits were checked against. Later ones wake a suspended job.
	seen uint64
	// textSources has the streams and sources that workflow code has written to, without the text.
	textSources map[registry.StreamText]bool
}

func (h *workflowHost) newCall() *call { return &call{pass: h.pass, step: &h.pass.root, named: true} }

// locked calls f with the journal's lock.
func (h *workflowHost) locked(f func(c *call) error) error {
	h.run.journal.mu.Lock()
	defer h.run.journal.mu.Unlock()
	return f(h.call)
}

// blocking is like locked, for a request that may have to wait for room or for the value store. The
// attempt then lends its slot, or yields unless it has work that the journal lacks.
func (h *workflowHost) blocking(holdsWork bool, f func(c *call) error) error {
	h.run.journal.mu.Lock()
	defer h.run.journal.mu.Unlock()
	c := h.call
	c.step.calls++
	defer func() { c.step.calls-- }()
	if holdsWork || h.HoldsWork() {
		c.pin()
		defer c.unpin()
	}
	return f(c)
}

func (h *workflowHost) Write(writes []journal.Write) error {
	isWork := func(w journal.Write) bool {
		return w.Child == nil && w.Entry.HasEffect() || w.Entry.Kind == journal.KindReleased
	}
	return h.blocking(slices.ContainsFunc(writes, isWork), func(c *call) error {
		for _, w := range writes {
			if prompt := w.Entry.Prompt; prompt != nil && (prompt.Validated || prompt.Approvers != nil) {
				if err := c.checkEnforced(h.ctx, prompt); err != nil {
					return err
				}
			}
		}
		for len(writes) > 0 {
			written, err := h.appendSome(writes)
			if err != nil {
				return h.writeError(c, writes, err)
			}
			for i, w := range writes[:written] {
				if w.Child != nil {
					c.endSpawns(writes[i:i+1], nil)
				}
			}
			writes = writes[written:]
			h.postponeWatch()
		}
		if j := &h.run.journal; j.stale() { // a cancellation may have come before the write
			return c.read(h.ctx, j.reads+1)
		}
		return nil
	})
}

// postponeWatch restarts the delay before the watch for cancellations, since a write reveals them too.
func (h *workflowHost) postponeWatch() {
	w, timer := h.run.worker, h.run.supervisor.timer
	if timer != nil && w.clock()-h.run.began < w.maxPostponement() && timer.Stop() {
		timer.Reset(w.followDelay())
	}
}

// appendSome avoids a batch for a single entry, which can then share a call with those of other jobs.
func (h *workflowHost) appendSome(writes []journal.Write) (written int, err error) {
	ctx := h.run.lease.Context()
	if len(writes) == 1 && writes[0].Child == nil {
		return 1, h.run.append(ctx, writes[0].Entry)
	}
	return h.run.appendSome(ctx, writes)
}

func (h *workflowHost) writeError(c *call, writes []journal.Write, err error) error {
	for _, w := range writes {
		switch {
		case w.Child != nil:
			return spawnError(err)
		case w.Entry.Prompt != nil:
			return c.writeError(w.Entry, err)
		case w.Entry.Kind == journal.KindClosing && errors.Is(err, registry.ErrReplayConflict):
			return workflow.ErrOutdated
		case w.Entry.Child != "" && errors.Is(err, registry.ErrLifeEnded):
			h.run.journal.children.forgetFailures()
			return workflow.ErrOutdated
		}
	}
	return c.writeError(writes[0].Entry, err)
}

func (h *workflowHost) Refresh(children []string) (finished map[string]*jobs.FinishedChild, nowMs uint64, err error) {
	j := &h.run.journal
	err = h.locked(func(c *call) error {
		beforeMs := j.nowMs()
		if err := c.read(h.ctx, j.reads+1); err != nil {
			return err
		}
		nowMs, h.seen = max(beforeMs, j.clockMs), j.read
		return h.run.readChildren(h.ctx, children)
	})
	return j.children.finished, nowMs, err
}

func (h *workflowHost) ValueOf(outcome *journal.Entry) (value registry.JSON, err error) {
	err = h.blocking(false, func(c *call) (err error) {
		if taken := c.replay.Taken(outcome); taken != nil {
			value = taken.Sent()
		} else if outcome.Kind == journal.KindJoined {
			value, err = c.childResult(h.ctx, c.replay.Start(outcome.Path), outcome)
		} else {
			value, err = c.valueOf(outcome)
		}
		return err
	})
	return value, err
}

func (h *workflowHost) AcquirePermits(requests []registry.PermitRequest) (statuses []registry.PermitStatus, err error) {
	err = h.blocking(true, func(*call) (err error) {
		h.run.journal.unlocked(func() { statuses, err = h.run.acquirePermits(h.ctx, requests) })
		return jobs.PermitError(err)
	})
	return statuses, err
}

func (h *workflowHost) MayStart() error {
	if h.run.mayHaveTimedOut() {
		if status, _, err := h.run.checkFence(h.run.whileLeased(h.ctx)); err != nil || status.TimedOut {
			return cmp.Or(err, errTimedOut)
		}
	}
	return h.run.abortReason()
}

func (h *workflowHost) NowMs() uint64 {
	h.run.journal.mu.Lock()
	defer h.run.journal.mu.Unlock()
	return h.run.journal.nowMs()
}

func (h *workflowHost) Stop() jobs.Stop { return h.run.stopRequests() }

func (h *workflowHost) Draining() bool { return h.run.slots.Ctx.Err() != nil }

func (h *workflowHost) HasFreeSlot() bool { return h.run.slots.HasFreeSlot() }

func (h *workflowHost) Log(message string, err error) {
	h.run.worker.logger.Warn(message, "job", h.Job.ID, "error", err)
}

func (h *workflowHost) Warn(code, message string) {
	h.run.journal.mu.Lock()
	defer h.run.journal.mu.Unlock()
	h.run.warn(code, message)
}

func (h *workflowHost) FailureOf(err error) *jobs.Failure {
	failure := failureOf(err)
	_, ofStep := errors.AsType[*StepError](err)
	if failure.Code == FailureHandler && !ofStep && errors.Is(err, context.DeadlineExceeded) {
		failure.Code = FailureWorkflowTimeout
	}
	for _, link := range errorTree(err) {
		if timeout, ok := link.(*workflow.TimeoutError); ok {
			failure.Causes = append(failure.Causes, timeout.Input)
		}
	}
	failure.Final = failure.Final || len(failure.Causes) > 0 || workflow.IsAbort(err)
	return failure
}

func (h *workflowHost) PanicError(panicked any) error {
	if panicked == nil {
		return errGoexit
	}
	return panicError(panicked)
}

func (h *workflowHost) MisplacedCall(ctx context.Context) error {
	if err := h.locked(func(*call) error { return h.rejectInStep(ctx) }); err != nil {
		return err
	}
	return Code(FailureNotDeterministic, fmt.Errorf("the call at %s is made by a native goroutine or by middleware: start a branch with work.Go or work.Map", workflow.CallerLine()))
}

// rejectInStep needs the journal's lock. Its error is final, because a retry would repeat the step's effects.
func (h *workflowHost) rejectInStep(ctx context.Context) error {
	if scopeOf(ctx).step == nil && inspectStack().steps == 0 {
		return nil
	}
	return h.pass.failSteps(Fail(FailureInvalidStep, fmt.Errorf("the call at %s is inside a step: make it in the workflow, where work.Scope groups calls", workflow.CallerLine())))
}

// rejectPlainCall ends the attempt because of a call that only plain handlers have.
func (h *workflowHost) rejectPlainCall(ctx context.Context) error {
	err := Code(FailureNotDeterministic, fmt.Errorf("a workflow cannot make the call at %s: "+
		"use work.Do, work.Timer, work.OnSignal, work.Question, work.Spawn or Run.HandlerVersion", workflow.CallerLine()))
	err = cmp.Or(h.rejectInStep(ctx), err)
	h.Halt(err)
	return err
}
