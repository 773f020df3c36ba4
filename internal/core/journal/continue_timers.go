package journal

import "strings"

// A continue keeps the deadlines of named timers. So the deadline of a payment may have passed by the time
// that the payment runs again, and the workflow would then run its fallback as well. Spec 17.5.

// racingTimers returns the kept timers that were open when a call in their scope had a failure that is
// discarded. The journal does not say which calls a workflow has awaited together.
func (p *Plan) racingTimers() (timers []*plannedEvent) {
	outcomes := p.latestOutcomes()
	open := make(map[Path][]*plannedEvent)
	for i := range p.events {
		switch event, e := &p.events[i], p.events[i].Entry; {
		case e.Kind == KindTimer && !event.discarded:
			open[e.Path.Parent()] = append(open[e.Path.Parent()], event)
		case event.discarded && (e.Kind == KindFailure || e.Kind == KindExpired):
			for scope := e.Path; scope != ""; {
				scope = scope.Parent()
				for _, timer := range open[scope] {
					if end := outcomes[timer.Entry.Path]; end == nil || end.Sequence > event.Sequence {
						timers = append(timers, timer)
					}
				}
				delete(open, scope)
			}
		}
	}
	return timers
}

// overdueTimers returns the names of the racing timers that would fire at once.
func (p *Plan) overdueTimers() (names []string) {
	for _, timer := range p.racingTimers() {
		if timer.Entry.DueMs() < p.nowMs {
			names = append(names, timer.label())
		}
	}
	return names
}

// restartTimers discards the timers that match a name, and reports whether there were any.
func restartTimers(timers []*plannedEvent, name string, outcomes map[Path]*plannedEvent) (found bool) {
	parts := strings.Split(name, "*")
	for _, timer := range timers {
		if !matchesParts(timer.label(), parts) {
			continue
		}
		found = true
		timer.discarded = true
		if outcome := outcomes[timer.Entry.Path]; outcome != nil {
			outcome.matched, outcome.discarded = true, true
		}
	}
	return found
}
