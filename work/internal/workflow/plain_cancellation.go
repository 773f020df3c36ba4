package workflow

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file lets a cancellation interrupt the own code of a plain handler. The turn ends there, and the path of
// the input says where, so that a replay is canceled at the same place. Spec 21.3.

// cancellationPath returns the path of a cancellation that would be the next input.
func (w *Workflow) cancellationPath() journal.Path {
	if w.paused {
		return w.ownCodePath()
	}
	return journal.ScopeCancel.Child(fmt.Sprint(w.turn + 1))
}

func (w *Workflow) ownCodePath() journal.Path {
	return journal.ScopeCancel.Child(fmt.Sprintf("%d.%d", w.turn+1, w.ownCalls))
}

// pauseForCancellation ends the turn if the cancellation comes during the own code that is next, or running.
func (w *Workflow) pauseForCancellation() bool {
	a := w.attempt()
	switch {
	case w.Closed() || w.CancelReason() != nil:
		return false
	case w.canceledAt != "":
		w.paused = w.canceledAt == w.ownCodePath()
	case a.OnlyReplays || !a.cancellationIsDue():
		return false
	case w.replaying:
		if rules.CleanupMs(a.Job) == 0 { // nothing would limit the replay, and a moment earlier the job had ended too
			a.Halt(a.CancelCause)
		}
	default:
		w.paused = !w.hasMoreInputs && !w.mayHideOutcome()
	}
	return w.paused
}

// mayHideOutcome reports whether a cleanup that began now could miss something that is done.
func (w *Workflow) mayHideOutcome() bool {
	mayHaveCommitted := func(c *Call) bool { return c.Transactional && (c.run == nil || c.run.interrupt == nil) }
	return slices.ContainsFunc(w.openCalls(), mayHaveCommitted) || w.attempt().recordsStepsFirst() && !w.journal.ReachedAll()
}

// cancel delivers the cancellation. A handler that it interrupts finishes its own code before any other branch runs.
func (w *Workflow) cancel(input *journal.Entry) {
	w.cancelRoot(w.attempt().CancelCause)
	if !w.paused {
		return
	}
	w.paused = false
	for _, c := range w.openCalls() {
		if outcome := w.journal.Outcome(c.Path); outcome != nil && outcome.Sequence < input.Sequence {
			c.unwatch() // the step had finished, which the cleanup has to know
		}
	}
	w.watches.notify()
	w.interruptGivenUp()
	w.ready = slices.Insert(w.ready, 0, w.main)
}

// withdrawsInterruption reports whether a write lists a cancellation that has cut a turn short, and that a
// continue has withdrawn. That turn now has further calls.
func (w *Workflow) withdrawsInterruption(write *journal.Entry) bool {
	if len(write.Inputs) != 1 {
		return false
	}
	input := write.Inputs[0]
	return input.Parent() == journal.ScopeCancel && strings.Contains(input.Name(), ".") && !w.journal.Has(input)
}
