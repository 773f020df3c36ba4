package workflow

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file adopts the journal of a plain job that has no turns, as workers up to 0.7.0 wrote it. If that job has
// made one call at a time, its outcomes have only one possible order. They are delivered in memory, and
// listed only if the handler fits, so that an older worker can still take a job that does not. Spec 21.5.

// beginAdoption precedes the handler's code. A job that has the mark of this engine needs it only if a crash
// has cut its adoption short, or a continue has discarded that write.
func (r *replay) beginAdoption() {
	a := r.attempt()
	isTraced := func(e *journal.Entry) bool { return len(e.Trace) > 0 || !rules.HasTurns(a.Job) }
	r.adopts = a.Plain != nil && len(a.writes) == 0 && slices.ContainsFunc(a.Journal.Entries(), isTraced)
	if !r.adopts || rules.HasTurns(a.Job) {
		return
	}
	if a.Journal.HasBegunCleanup(a.Job) {
		_ = r.stop(failure(rules.FailureJournalOutdated, journal.CleanupBegunMessage))
	} else if reason := a.Journal.Unadoptable(journal.LastContinue(a.Job)); reason != "" {
		r.diverge(callsAdvice, "it has %s", reason)
	}
}

// leaveToOlderWorker replaces the error with which an adoption has failed.
func (a *Attempt) leaveToOlderWorker(err error) error {
	if err == nil || !a.live.adopts || rules.HasTurns(a.Job) || !rules.Strict(a.Job) {
		return err
	}
	cause, isOwn := err.(*jobs.Failure)
	if !isOwn {
		cause = a.host.FailureOf(err)
	}
	switch cause.Code {
	case rules.FailureReplayDiverged, rules.FailureNotDeterministic, rules.FailureInvalidStep:
		return failure(rules.FailureJournalOutdated, "%s", journal.OutdatedMessage(cmp.Or(a.live.mismatch, cause.Message)))
	}
	return err
}

// noteProgressOfAdoption ends the silence of the replay at the last recorded call.
func (w *Workflow) noteProgressOfAdoption() {
	if w.adopts && w.replaying && w.journal.ReachedAll() {
		w.replaying = w.attempt().OnlyReplays
		w.publishPosition()
	}
}

// adopt follows turn 0. One turns entry lists all inputs, so that a crash cannot leave half of them.
func (r *replay) adopt() error {
	a := r.attempt()
	turns := &journal.Entry{Kind: journal.KindTurns}
	turns.Adopted = true
	a.describeWrite(turns, nil)
	var implied []journal.Write
	var lastStep uint64
	for outcomes := r.oldestRecorded(); len(outcomes) > 0; outcomes = r.oldestRecorded() {
		if len(turns.Inputs) == 0 {
			r.noteRecorded()
		}
		lastStep = r.checkOrder(outcomes[0], lastStep)
		for _, outcome := range outcomes {
			if outcome.Sequence == 0 {
				outcome.Adopted = true
				implied = append(implied, journal.Write{Entry: outcome})
			}
			turns.Inputs = append(turns.Inputs, outcome.Path)
			r.turn++
			r.noteProgressOfAdoption()
			r.deliver(outcome)
		}
	}
	missing := slices.DeleteFunc(r.journal.Unreached(), r.wasMoved)
	if len(missing) > 0 && !r.Closed() && !r.retries {
		r.diverge(callsAdvice, "expected the call %q, but found none %s", missing[0].Path, r.whereabouts())
	}
	if r.Closed() || r.retries && len(missing) > 0 {
		return a.Halted()
	}
	r.adopts, r.replaying = false, a.OnlyReplays
	if a.OnlyReplays || len(turns.Inputs) == 0 {
		return nil
	}
	a.written++
	a.writes = append(a.writes, turns)
	return a.host.Write(append(implied, journal.Write{Entry: turns}))
}

// wasMoved reports whether a continue has kept the entry, but not all that led to it.
func (r *replay) wasMoved(e *journal.Entry) bool {
	return e.FollowsGap(journal.LastContinue(r.attempt().Job))
}

// checkOrder stops the replay if the job cannot have got an outcome at this point. It returns the sequence of the
// latest step.
func (r *replay) checkOrder(outcome *journal.Entry, lastStep uint64) uint64 {
	isStep := outcome.Kind == journal.KindResult || outcome.Kind == journal.KindCounted
	switch {
	case r.waitingBranches() > 1 && !rules.HasTurns(r.attempt().Job):
		r.diverge(callsAdvice, "it has calls in several branches")
	case r.wasMoved(outcome):
	case len(r.records) > 0:
		r.diverge(callsAdvice, "expected the call %q, but found %q", outcome.Path, r.records[0].Entry.Path)
	case isStep && outcome.Sequence < lastStep:
		r.diverge(callsAdvice, "the step %q was recorded before those that now precede it", outcome.Path)
	case isStep:
		return outcome.Sequence
	}
	return lastStep
}

func (w *Workflow) waitingBranches() (count int) {
	for element := w.waiters.Front(); element != nil; element = element.Next() {
		if len(appendAwaited(nil, element.Value.(*waiter).futures, nil)) > 0 {
			count++
		}
	}
	return count
}

// oldestRecorded returns the oldest outcome that is awaited, or those of the members of a group that had finished by then.
func (r *replay) oldestRecorded() (outcomes []*journal.Entry) {
	if r.Closed() || r.done || r.paused {
		return nil
	}
	var oldest *journal.Entry
	var finished *Future
	awaited := r.awaitedCalls()
	for _, c := range awaited {
		outcome, group := r.storedOutcome(c.Call), (*Future)(nil)
		if outcome == nil && c.Kind == journal.KindSpawn && c.group != nil {
			outcome, group = r.completionOf(c.group), c.group
		}
		if outcome != nil && (oldest == nil || outcome.Sequence < oldest.Sequence) {
			oldest, finished = outcome, group
		}
	}
	if oldest == nil {
		return nil
	} else if finished == nil {
		return []*journal.Entry{oldest}
	}
	// The success of a child in a group has no entry of its own.
	seen := make(map[*Call]bool)
	for _, c := range awaited {
		if c.group == finished && c.Kind == journal.KindSpawn && r.storedOutcome(c.Call) == nil && !seen[c.Call] {
			seen[c.Call] = true
			outcomes = append(outcomes, &journal.Entry{Kind: journal.KindJoined, Path: c.Path, EndedMs: oldest.EndedMs})
		}
	}
	return outcomes
}

// completionOf returns the entry which says that all members of a group have finished, or nil.
func (w *Workflow) completionOf(group *Future) *journal.Entry {
	entry := w.journal.Outcome(group.path)
	if entry == nil || entry.Kind != journal.KindJoined || len(entry.Causes) > 0 && !group.settles {
		return nil
	}
	return entry
}

// NameGroup gives a group the path under which an older worker has recorded it.
func (w *Workflow) NameGroup(group *Future, kind journal.Group, scope journal.Path) {
	if w.adopts {
		group.path = kind.Path(scope, pathsOf(group.members))
	}
}

// CheckWinner compares a select with the entry that an older worker has stored for it, if there is one.
func (w *Workflow) CheckWinner(scope journal.Path, members []*Future, first int) {
	if !w.adopts {
		return
	}
	paths := pathsOf(members)
	if selected := w.journal.Outcome(journal.GroupSelect.Path(scope, paths)); selected != nil && selected.Winner != paths[first] {
		w.attempt().live.diverge(callsAdvice, "%q has won a select, but %q would now", selected.Winner, paths[first])
		w.exitIfClosed()
	}
}

func pathsOf(futures []*Future) []journal.Path {
	paths := make([]journal.Path, len(futures))
	for i, f := range futures {
		paths[i] = cmp.Or(f.Path(), f.path)
	}
	return paths
}
