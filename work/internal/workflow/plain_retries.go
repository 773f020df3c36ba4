package workflow

import (
	"context"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file handles the errors of a plain job that are retried. Unlike those of a workflow, they come from I/O,
// so the next attempt is likely to take another path. Spec 21.1.

const retryAfterUndo = "the handler has cleaned up with %v, and then returned an error that is retried: %v. A retry would resume work that is undone, " +
	"so restart the job instead. Move the failing code into a step, or clean up only after a work.StepError or a cancellation"

// undoBeforeRetry returns the last call of a plain job if that is a cleanup which no input explains, or nil.
func (w *Workflow) undoBeforeRetry() (undo *Call) {
	if w.attempt().Plain == nil || w.hasMoreInputs || w.adopts {
		return nil
	}
	for _, c := range slices.Backward(w.made) {
		switch {
		case c.Kind != journal.KindResult && c.Kind != journal.KindSpawn:
		case c.madeTurn < w.setbackTurn: // a retry repeats the reaction to that input
			return nil
		case !c.CleansUp:
			return undo
		case undo == nil:
			undo = c
		}
	}
	return nil // no call has done work that could be undone
}

// prepareRetry precedes the end of an attempt that has failed or snoozed.
func (a *Attempt) prepareRetry() {
	a.storeWithinTurn()
	if !a.live.hasReturned { // the error of one item must not cut off the steps of the others, which may run at most once
		a.finishSteps(a.live.ending.Err, func(c *Call) bool { return c.item != nil })
	}
}

// finishSteps waits for some of the running steps of an attempt that is about to end.
func (a *Attempt) finishSteps(reason error, matches func(*Call) bool) {
	w := a.live
	isRunning := func(c *Call) bool { return c.run != nil && c.run.interrupt != nil && !c.run.returned }
	for _, c := range w.openCalls() {
		if c.Transactional && isRunning(c) { // it would wait for a commit, with its locks
			c.run.interrupt(reason)
		}
	}
	isAwaited := func(c *Call) bool { return isRunning(c) && matches(c) }
	for a.collectReturned(); a.Halted() == nil && !a.cancellationIsDue() && slices.ContainsFunc(w.openCalls(), isAwaited); a.collectReturned() {
		<-a.news
	}
}

// observeContext makes the attempt notice at once that something outside a turn has canceled the context of a call.
func (a *Attempt) observeContext(ctx context.Context) (stop func() bool) {
	if ctx.Done() == a.Plain.Root.Done() {
		return nil
	}
	return context.AfterFunc(ctx, func() {
		a.haltIfLockIsLost(ctx)
		a.Notify()
	})
}

// haltIfLockIsLost ends only the attempt, since the next one takes the lock again. Any goroutine may call it.
func (a *Attempt) haltIfLockIsLost(ctx context.Context) {
	if cause := context.Cause(ctx); a.Plain != nil && errors.Is(cause, client.ErrLeaseLost) && a.Halted() == nil {
		a.Halt(failure(rules.FailureHandler, "the handler has lost a lock during a call: %v", cause))
	}
}
