package journal

import "strings"

// A continue keeps the deadlines of named timers. So the deadline of a payment may have passed by the time
// that the payment runs again, and the workflow would then run its fallback as well. Spec 17.5.

// racingTimers returns the kept timers that were open when a call in their scope had a failure that is
// discarded. The journal does not say which calls a workflow has awaited together.
func (p *Plan) racingTimers() (timers []*plannedEvent) {
	outcomes := p.latestOutcomes()
	open := make(map[Path][]*plannedEvent)
	addOpenAt := func(sequence uint64, failure *plannedEvent) {
		if !failure.discarded || failure.Entry.Kind != KindFailure && failure.Entry.Kind != KindExpired {
			return
		}
		for scope := failure.Entry.Path; scope != ""; {
			scope = scope.Parent()
			for _, timer := range open[scope] {
				if end := outcomes[timer.Entry.Path]; end == nil || end.Sequence > sequence {
					timers = append(timers, timer)
				}
			}
			delete(open, scope)
		}
	}
	for i := range p.events {
		event, e := &p.events[i], p.events[i].Entry
		if e.Kind == KindTimer && !event.discarded {
			open[e.Path.Parent()] = append(open[e.Path.Parent()], event)
		}
		addOpenAt(event.Sequence, event)
		// A failure that an earlier rerun has kept is stored before its timer, and listed after it.
		for _, path := range e.Inputs {
			if outcome := outcomes[path]; outcome != nil && outcome.Sequence < event.Sequence {
				addOpenAt(event.Sequence, outcome)
			}
		}
	}
	return timers
}

func (p *Plan) isOverdue(timer *plannedEvent) bool { return timer.Entry.DueMs() < p.nowMs }

// OverdueTimers returns the names of the racing timers that would fire at once.
func (p *Plan) OverdueTimers() (names []string) {
	for _, timer := range p.racingTimers() {
		if p.isOverdue(timer) {
			names = append(names, timer.label())
		}
	}
	return names
}

// restartTimers discards the timers that a name matches, and reports whether there were any. A pattern
// matches only those that are overdue and have not fired, since it may be meant for steps.
func (p *Plan) restartTimers(timers []*plannedEvent, name string, outcomes map[Path]*plannedEvent) (found bool) {
	parts := strings.Split(name, "*")
	for _, timer := range timers {
		outcome := outcomes[timer.Entry.Path]
		needsExactName := !p.isOverdue(timer) || outcome != nil && outcome.Entry.Kind == KindFired
		if !matchesParts(timer.label(), parts) || len(parts) > 1 && needsExactName {
			continue
		}
		found = true
		timer.discarded = true
		if outcome != nil {
			outcome.matched, outcome.discarded = true, true
		}
	}
	return found
}
