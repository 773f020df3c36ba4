package journal

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file plans a continue that runs the named calls of a workflow again. Spec 17.5.

// RerunProblem says why [registry.Continuation.Rerun] is rejected. One of its fields is set.
type RerunProblem struct {
	PlainJob bool
	// Unmatched is a name that matches nothing.
	Unmatched string
	// ActedOn is a named call on whose outcome the kept turns depend.
	ActedOn string
	// Reopened is a given-up call, a timeout or a cancellation that would be discarded without being named.
	Reopened string
}

// planRerun withdraws the named outcomes. It withdraws the verdict too, unless the workflow has reacted to
// that: an operator who names a failed refund wants the refund, and not the shipment that had failed.
func (p workflowPlan) planRerun(how registry.Continuation, v verdict) *RerunProblem {
	matches := p.match(how.Rerun.Names)
	if how.From != FromEnd {
		p.UndoOnly = p.namesOnlyUndos()
		if p.UndoOnly || v.Obstacle != "" {
			cause := p.causeOf(v)
			p.KeepsCause = p.UndoOnly || cause < 0 || !p.inputs[cause].outcome.matched
			v = verdict{}
		}
	}
	if problem := p.rerun(how.Rerun.Names, matches, v); problem != nil || how.Force {
		return problem
	}
	return p.findReopened(v)
}

// match marks the outcomes that each name matches, and returns them.
func (p workflowPlan) match(names []string) [][]*plannedEvent {
	matches := make([][]*plannedEvent, len(names))
	for i, name := range names {
		matches[i] = p.matching(name)
		for _, event := range matches[i] {
			event.matched = true
		}
	}
	return matches
}

// rerun is like [FromEnd], but also withdraws the outcomes that match the names, and keeps all others.
func (p workflowPlan) rerun(names []string, matches [][]*plannedEvent, v verdict) *RerunProblem {
	first := p.firstWithdrawn(func(event *plannedEvent) bool {
		return event.matched || v.discards(event) && event.Entry.Kind != KindInterrupted
	})
	keptTurns := len(p.inputs)
	if first >= 0 {
		keptTurns = p.turnsBeforeWrite(first)
	}
	withdrawn := func(event *plannedEvent) bool {
		return v.discards(event) || event.matched && (event.pending() || event.turn > keptTurns)
	}
	p.discardIf(withdrawn)
	// A named timer starts over, or it would fire at once.
	outcomes := p.latestOutcomes()
	p.discardIf(func(event *plannedEvent) bool {
		outcome := outcomes[event.Entry.Path]
		return event.Entry.Kind == KindTimer && outcome != nil && outcome.matched && outcome.discarded
	})
	if first >= 0 {
		p.cutKeepingOutcomes(first)
	}
	timers := p.racingTimers()
	for i, name := range names {
		switch restarted := p.restartTimers(timers, name, outcomes); {
		case restarted:
		case len(matches[i]) == 0:
			return &RerunProblem{Unmatched: name}
		case !slices.ContainsFunc(matches[i], withdrawn):
			return &RerunProblem{ActedOn: matches[i][0].label()}
		}
	}
	p.markLateChildren(v, outcomes)
	return nil
}

// pending reports whether an outcome has yet to reach its workflow.
func (e *plannedEvent) pending() bool { return e.turn == 0 && e.Entry.Kind != KindInterrupted }

func (e *Entry) isTimeout() bool { return e.Path.Parent() == ScopeTimeout }

// matching returns the failures that match a name, and the step or timer that has exactly this name.
func (p workflowPlan) matching(name string) (events []*plannedEvent) {
	parts := strings.Split(name, "*")
	for i := range p.events {
		var found bool
		switch e := p.events[i].Entry; {
		case e.Failure(), e.isTimeout() && Within(name, string(ScopeTimeout)), e.Kind == KindCanceled && Within(name, string(ScopeCancel)):
			found = matchesParts(e.Path.String(), parts)
		case e.Kind == KindResult, e.Kind == KindFired:
			found = e.Path.String() == name && !e.unnamedInput() && !p.servesAnotherCall(e)
		}
		if found {
			events = append(events, &p.events[i])
		}
	}
	return events
}

// matchesParts reports whether a path consists of the parts, with any text between them.
func matchesParts(path string, parts []string) bool {
	last := len(parts) - 1
	if last == 0 {
		return path == parts[0]
	}
	rest, found := strings.CutPrefix(path, parts[0])
	for i := 1; found && i < last; i++ {
		_, rest, found = strings.Cut(rest, parts[i])
	}
	return found && strings.HasSuffix(rest, parts[last])
}

// firstWithdrawn returns the index of the first input that must go with the wanted events, or -1. It is
// never a result, because in Go the results after it could not become pending. Spec 17.11.
func (p workflowPlan) firstWithdrawn(wanted func(*plannedEvent) bool) int {
	first := -1
	for i := range p.events {
		event := &p.events[i]
		if event.turn == 0 || !event.Entry.Withdrawable() || !wanted(event) || event.lostToCall {
			continue
		}
		if first < 0 || event.turn <= first {
			first = event.turn - 1
		}
	}
	return first
}

// cutKeepingOutcomes also makes the outcomes of waits pending. If a replay took them anew, a step that
// has finished since, or a signal that has arrived, would win a race that it had lost.
func (p workflowPlan) cutKeepingOutcomes(first int) {
	kept := p.outcomes()
	p.cut(first, func(e *Entry) bool {
		outcome := kept[e.Path]
		return reusable(e) || outcome != nil && outcome.Entry.Kind != KindInterrupted && !e.unnamedInput()
	})
}

// markLateChildren marks the children that may have compensated for a named failure, which no rehearsal
// has withdrawn. The operator has decided on those that are named themselves.
func (p workflowPlan) markLateChildren(v verdict, outcomes map[Path]*plannedEvent) {
	p.markSpawnsAfter(p.firstWithdrawn(func(event *plannedEvent) bool { return event.matched && !v.discards(event) }))
	for i, event := range p.events {
		if outcome := outcomes[event.Entry.Path]; outcome != nil && outcome.matched {
			p.events[i].late = false
		}
	}
}

func (p *Plan) turnsWithInterruptions() map[int]bool {
	turns := make(map[int]bool)
	for _, event := range p.events {
		if event.Entry.Kind == KindInterrupted {
			turns[event.turn] = true
		}
	}
	return turns
}

// findReopened looks for a race that the cut would leave undecided, without the consent of a name or the
// verdict. A timeout counts only if no interruption names the call that it has ended.
func (p workflowPlan) findReopened(v verdict) *RerunProblem {
	gaveUp := p.turnsWithInterruptions()
	var lastRerun uint64
	for i := range p.events {
		event, e := &p.events[i], p.events[i].Entry
		switch start := p.journal.Start(e.Path); {
		case !event.discarded:
		case event.matched || v.discards(event):
			lastRerun = event.Sequence
		case event.lostToCall && start != nil && start.Sequence > lastRerun:
			// A wait loses again, unless it is open while a call runs again.
		case p.UndoOnly && e.Kind != KindInterrupted:
			// No other work can start, with or without a timeout or cancellation.
		case e.Kind == KindInterrupted, e.isTimeout() && !gaveUp[event.turn]:
			return &RerunProblem{Reopened: event.label()}
		case e.Kind == KindCanceled && p.KeepsCause && !gaveUp[event.turn]:
			return &RerunProblem{Reopened: event.label()}
		}
	}
	return nil
}

// RerunResults returns the named steps that have succeeded and run again.
func (p *Plan) RerunResults() (steps []string) {
	for _, event := range p.events {
		if event.matched && event.Entry.Kind == KindResult {
			steps = append(steps, event.label())
		}
	}
	return steps
}
