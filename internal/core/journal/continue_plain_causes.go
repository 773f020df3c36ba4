package journal

import "slices"

// markLate marks the calls that began after a cause had failed, and are causes themselves or children.
// They may be a compensation or a fallback, which the handler does not call again once the earlier cause
// succeeds. How they ended proves nothing: a refund that reports an error may have taken effect. maps
// are the scopes whose items are independent of each other. Spec 9.6.
func (p *Plan) markLate(causes []*plannedEvent, maps map[Path]bool, outcomes map[Path]*plannedEvent) {
	firstCauses := make(earliestWithin)
	for _, cause := range causes {
		firstCauses.add(cause)
	}
	// The first entry counts, because a retry may follow the failure of a parallel step.
	firstEntries := make(earliestWithin)
	for i, event := range p.events {
		if event.Entry.named() {
			firstEntries.add(&p.events[i])
		}
	}
	for i := range p.events {
		if event := &p.events[i]; event.Entry.Kind == KindSpawn {
			event.late = firstCauses.precedes(event.Entry.Path, event.after(outcomes), maps)
		}
	}
	for _, cause := range causes {
		// A step that the budget has denied from the start has not begun.
		if first := firstEntries[cause.Entry.Path]; first != nil && !first.Entry.overBudget() {
			cause.late = firstCauses.precedes(cause.Entry.Path, first.after(outcomes), maps)
		}
	}
}

// checkCauses looks for the calls after the first cause that make a plain continue unsafe. An item of a
// map does not react to the failure of another item, but a step after the map may.
func (p *Plan) checkCauses(first *plannedEvent, causes []*plannedEvent, maps map[Path]bool, outcomes map[Path]*plannedEvent) {
	firstCauses := make(earliestWithin)
	for _, cause := range causes {
		firstCauses.add(cause)
	}
	later := p.labels(func(event *plannedEvent) bool {
		path := event.Entry.Path
		independent := insideMap(path, maps) && !firstCauses.precedes(path, event.after(outcomes), maps)
		return event.follows(first, outcomes) && !independent
	})
	for _, label := range p.labels(func(event *plannedEvent) bool { return event.late }) {
		if !slices.Contains(later, label) {
			later = append(later, label)
		}
	}
	if len(later) > 0 {
		p.Unsafe = &Unsafe{Later: later, From: first.label()}
	}
}

func insideMap(path Path, maps map[Path]bool) bool {
	for ; path != ""; path = path.Parent() {
		if maps[path.Parent()] {
			return true
		}
	}
	return false
}

// earliestWithin has, for each path, the earliest of some events at or inside it.
type earliestWithin map[Path]*plannedEvent

func (w earliestWithin) add(event *plannedEvent) {
	for path := event.Entry.Path; ; path = path.Parent() {
		if earlier := w[path]; earlier == nil || event.Sequence < earlier.Sequence {
			w[path] = event
		}
		if path == "" {
			return
		}
	}
}

// precedes reports whether an event outside a path has at most the given sequence. The events of the
// other items of a map do not count.
func (w earliestWithin) precedes(path Path, sequence uint64, maps map[Path]bool) bool {
	for ; path != ""; path = path.Parent() {
		first := w[path.Parent()]
		if first != nil && first != w[path] && first.Sequence <= sequence && !maps[path.Parent()] {
			return true
		}
	}
	return false
}
