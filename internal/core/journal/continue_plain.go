package journal

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// The files continue_plain*.go plan the continue of a plain job whose worker records no turns. Spec 9.6.

// discardWithoutTurns marks what a continue does not keep. named means that the journal has a named call.
func (p *Plan) discardWithoutTurns(job *registry.ProcessRecord, how registry.Continuation, named bool) {
	cut := len(p.events)
	plain := how.From == "" && !how.Force
	var causes []*plannedEvent
	switch {
	case how.From != "" && how.From != FromEnd:
		if cut, p.NewKeys = p.findChildFailure(how.From), named; cut < 0 {
			cut = p.find(how.From)
		} else {
			p.AfterChild = p.firstAfter(cut)
		}
		if cut < 0 {
			cut, p.NoSuchStep = len(p.events), true
		}
	default:
		causes = p.discardCauses(job.Status.AwaitOutput, plain)
	}
	for i := range p.events[cut:] {
		// A signal from SignalOrRegister is input, and its sender cannot repeat it. It goes only if it is named.
		event := &p.events[cut+i]
		event.discarded = !event.Entry.Submitted || i == 0 && how.From == event.label()
	}
	p.resetUnfinished(p.nowMs)
	p.discardStaleGroups()
	p.discardChildFailures(plain)
	if plain && p.Unsafe == nil {
		p.Unsafe = p.findCleanup(job, causes)
	} else if how.From != "" && !Overrides(how) {
		p.Unsafe = p.checkFrom(verdict{})
	}
	p.keepTrace(LastContinue(job))
}

// find returns the index of the first event that belongs to a name, or -1. Retries count only if
// there is nothing else, so that results which other goroutines recorded meanwhile are kept.
func (p *Plan) find(name string) int {
	retry := -1
	for i, event := range p.events {
		found := event.label() == name || event.Entry.within(name)
		if found && event.Entry.Kind != KindRetry {
			return i
		}
		if found && retry < 0 {
			retry = i
		}
	}
	return retry
}

// discardCauses discards the failures that failed the job, and the interruptions, expiries and
// exhausted budgets after which no step started. With check it also looks for what makes that unsafe.
// It returns the failures that failed the job.
func (p *Plan) discardCauses(output *registry.ProcessAwaitOutput, check bool) []*plannedEvent {
	outcomes := p.outcomes()
	recorded := causesOf(output)
	var first *plannedEvent
	var all []*plannedEvent
	maps := make(map[Path]bool)
	addMaps := func(scopes []Path) {
		for _, scope := range scopes {
			maps[scope] = true
		}
	}
	addMaps(recorded.Maps)
	incomplete := truncated(recorded.Causes)
	for causes := recorded.Causes; len(causes) > 0; causes = causes[1:] {
		if cause := outcomes[causes[0]]; cause != nil && cause.Entry.Failure() && !cause.discarded {
			cause.discarded, causes = true, append(causes, cause.Entry.Causes...)
			all = append(all, cause)
			addMaps(cause.Entry.Maps)
			incomplete = incomplete || truncated(cause.Entry.Causes)
			if first == nil || cause.Sequence < first.Sequence {
				first = cause
			}
		}
	}
	p.discardOverBudget(outcomes)
	if first != nil {
		p.markLate(all, maps, outcomes)
		if check {
			p.checkCauses(first, all, maps, outcomes)
		}
	}
	actedOn := uint64(0)
	for _, event := range p.events {
		actedOn = max(actedOn, event.after(outcomes))
	}
	for i := range slices.Backward(p.events) {
		switch event, e := &p.events[i], p.events[i].Entry; {
		case !e.Failure() || event.discarded || outcomes[e.Path] != event || finished(outcomes, e.Path.Awaited().Parent()):
		case e.Kind != KindFailure && event.Sequence > actedOn && !e.Followed:
			event.discarded = true
		case incomplete && e.childFailure() && event.Sequence > actedOn: // presumably a cause that did not fit
			event.discarded = true
		case e.Kind == KindFailure && event.Sequence < p.stoppedAt: // it did not end the job, which resumes
		case check && first == nil && p.Unsafe == nil && e.Kind != KindExpired:
			event = p.firstOfGroup(i)
			p.Unsafe = &Unsafe{Later: p.startedAfter(event, outcomes), From: event.label()}
		}
	}
	return all
}

// discardOverBudget discards the exhausted budgets that the handler has not acted on. Parallel steps fail
// together, and a raise is meant for all of them.
func (p *Plan) discardOverBudget(outcomes map[Path]*plannedEvent) {
	actedOn := uint64(0)
	for _, event := range p.events {
		if !event.Entry.overBudget() {
			actedOn = max(actedOn, event.after(outcomes))
		}
	}
	for i := range slices.Backward(p.events) {
		event := &p.events[i]
		if event.Entry.overBudget() && event.Sequence > actedOn && !finished(outcomes, event.Entry.Path.Awaited().Parent()) {
			event.discarded = true
		}
	}
}

// firstOfGroup returns event i, or the first of the failures of children that it was recorded with. A
// group records those together, and --from needs the first.
func (p *Plan) firstOfGroup(i int) *plannedEvent {
	first := &p.events[i]
	for i--; i >= 0 && first.Entry.childFailure(); i-- {
		if earlier := &p.events[i]; earlier.Entry.childFailure() {
			first = earlier
		} else if earlier.Entry.Kind != KindTrace && earlier.Entry.Kind != KindReleased {
			break
		}
	}
	return first
}

// startedAfter lists the steps that started after a failure and will not run again, and the
// children that were spawned after it.
func (p *Plan) startedAfter(failure *plannedEvent, outcomes map[Path]*plannedEvent) []string {
	return p.labels(func(event *plannedEvent) bool { return event.follows(failure, outcomes) })
}

// follows reports whether startedAfter lists the event.
func (e *plannedEvent) follows(failure *plannedEvent, outcomes map[Path]*plannedEvent) bool {
	outcome := outcomes[e.Entry.Path]
	return e.after(outcomes) >= failure.Sequence && (outcome == nil || !outcome.discarded || e.Entry.Kind == KindSpawn)
}

// firstAfter returns the name of the first step or child that began after the failure at an index, or "".
func (p *Plan) firstAfter(failure int) string {
	outcomes := p.outcomes()
	for _, event := range p.events[failure+1:] {
		if event.Entry.Cleanup || event.after(outcomes) >= p.events[failure].Sequence {
			return event.label()
		}
	}
	return ""
}

// discardStaleGroups discards the outcomes of groups that rest on a discarded outcome, so that the
// next generation decides them again. An inner group precedes the one around it.
func (p *Plan) discardStaleGroups() {
	outcomes := p.byPath(func(e *plannedEvent) bool { return e.Entry.place == keyOutcome }) // kept or not
	childDiscarded := false
	// A winner has no entry if another group implies its success.
	gone := func(path Path) bool { return outcomes[path] != nil && outcomes[path].discarded }
	for i := range p.events {
		switch event, e := &p.events[i], p.events[i].Entry; {
		case event.discarded:
			childDiscarded = childDiscarded || e.childFailure()
		case e.Kind == KindJoined || e.Kind == KindSelected:
			event.discarded = gone(e.Winner) || slices.ContainsFunc(e.Causes, gone) || childDiscarded && truncated(e.Causes)
		}
	}
}

// truncated reports whether [Journal.Causes] may have left paths out of a list.
func truncated(causes []Path) bool {
	size := 0
	for _, path := range causes {
		size += len(path) + len(`"",`)
	}
	return size >= maxCausesBytes
}
