package journal

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// doubtfulCauses lists the causes that may have undone a kept result, like a refund that has timed out:
// they began after another cause had failed, and may have taken effect. A continue would discard them,
// and the handler would not call them again. Other causes are safe to rerun, such as the steps of a
// loop that have all failed in an outage. Spec 9.6.
func (p *Plan) doubtfulCauses(causes []*plannedEvent, outcomes map[Path]*plannedEvent) []string {
	firstEffect := slices.IndexFunc(p.events, func(event plannedEvent) bool {
		kind := event.Entry.Kind
		return !event.discarded && (kind == KindResult || kind == KindCounted || kind == KindSpawn)
	})
	if len(causes) < 2 || firstEffect < 0 {
		return nil
	}
	firstCauses := make(earliestWithin)
	for _, cause := range causes {
		firstCauses.add(cause)
	}
	// The first entry counts, because a retry may follow the failure of a parallel step.
	firstEntries := make(earliestWithin)
	timedOut := make(map[Path]bool)
	for i, event := range p.events {
		if event.Entry.named() {
			firstEntries.add(&p.events[i])
		}
		if event.Entry.timedOut() {
			timedOut[event.Entry.Path] = true
		}
	}
	doubtful := make(map[*plannedEvent]bool)
	for _, cause := range causes {
		if path := cause.Entry.Path; timedOut[path] && cause.Sequence > p.events[firstEffect].Sequence {
			doubtful[cause] = firstCauses.precedes(path, firstEntries[path].after(outcomes))
		}
	}
	return p.labels(func(event *plannedEvent) bool { return doubtful[event] })
}

// timedOut reports whether a deadline has ended a run of a step, whose effect is then unknown.
func (e *Entry) timedOut() bool {
	if e.Kind == KindInterrupted {
		return e.Deadline
	}
	return e.Child == "" && e.Error != nil && e.Error.Code == rules.FailureStepTimeout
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

// precedes reports whether an event outside a path has at most the given sequence. The items of a map
// are independent, so the events of its other items do not count.
func (w earliestWithin) precedes(path Path, sequence uint64) bool {
	for ; path != ""; path = path.Parent() {
		isItem := strings.Trim(path.Name(), "0123456789") == ""
		if first := w[path.Parent()]; !isItem && first != w[path] && first.Sequence <= sequence {
			return true
		}
	}
	return false
}
