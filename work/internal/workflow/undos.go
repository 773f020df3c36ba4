package workflow

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file keeps undos apart from other work. The undo of a canceled job must not overtake a function
// that was given up, and a repair that finishes an undo must not resume the job. Spec 17.5 and 17.6.

const maxUndoWaitMs = 60_000

// checkUndoOnly rejects a call that is about to start in a generation which may only finish an undo.
func (a *Attempt) checkUndoOnly(c *Call) error {
	if c.CleansUp || a.OnlyReplays || !journal.LastContinue(a.Job).UndoOnly {
		return nil
	}
	return jobs.Fatal(rules.FailureInvalidStep, "this repair only finishes an undo, so the handler was stopped before %q, which is outside a cleanup. "+
		"To do the job's work again, restart it. Only if that call is safe after the undo, continue the job with --force", c.Path.String())
}

// updateUndoHold sets undosHeldUntil.
func (a *Attempt) updateUndoHold() {
	a.stopping = slices.DeleteFunc(a.stopping, func(run *Execution) bool { return run.returned })
	if len(a.stopping) > 0 && a.live.CancelReason() != nil {
		latest := a.stopping[len(a.stopping)-1]
		if until := latest.givenUpAt.Add(a.undoWait(latest.givenUpMs)); time.Now().Before(until) {
			a.undosHeldUntil = until
			return
		}
	}
	if a.holdsUndos() {
		a.undosHeldUntil = time.Time{}
		a.checkAtMs = 0
	}
}

// undoWait leaves time for the undo, because an early one is better than none.
func (a *Attempt) undoWait(sinceMs uint64) time.Duration {
	leftMs := max(a.nearestDeadlineMs(), sinceMs) - sinceMs
	wait := time.Duration(min(leftMs/2, maxUndoWaitMs)) * time.Millisecond
	if leftMs > Milliseconds(a.Grace) {
		return max(wait, a.Grace)
	}
	return wait
}

func (a *Attempt) nearestDeadlineMs() uint64 {
	nearest := min(a.live.canceledMs+rules.CleanupMs(a.Job), a.nearestTimerMs())
	if limitMs := a.Job.Policy.AttemptMs; limitMs > 0 {
		nearest = min(nearest, a.Lease.ClaimedAtMs+limitMs)
	}
	if leftMs, limited := jobs.TimeLeftMs(a.Job, a.Lease.ClaimedAtMs); limited {
		nearest = min(nearest, a.Lease.ClaimedAtMs+leftMs)
	}
	return nearest
}

// nearestTimerMs returns when the workflow itself may give up an undo that is waiting.
func (a *Attempt) nearestTimerMs() uint64 {
	hasStep := len(a.live.openCalls()) > 0
	if !hasStep && !a.hasQueuedStart() {
		return never
	}
	_, timeoutMs := a.live.nextTimeout()
	nearest := cmp.Or(timeoutMs, never)
	for _, c := range a.live.awaitedCalls() {
		if start := a.Journal.Start(c.Path); start != nil && hasStep && c.Kind == journal.KindTimer {
			nearest = min(nearest, start.DueMs())
		}
	}
	return nearest
}

func (a *Attempt) holdsUndos() bool { return !a.undosHeldUntil.IsZero() }

// holdsSteps reports whether new steps and the job's suspension wait for a function that was given up.
func (a *Attempt) holdsSteps() bool { return len(a.unwinding) > 0 || a.holdsUndos() }

// holdsWrites reports whether a child or question has to wait, which any write would start.
func (a *Attempt) holdsWrites() bool { return a.holdsUndos() && a.hasQueuedStart() }

func (a *Attempt) hasQueuedStart() bool {
	return slices.ContainsFunc(a.live.records, func(record journal.Write) bool {
		return record.Child != nil || record.Entry.Kind == journal.KindQuestion
	})
}
