package journal

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// keepTrace finds how far the kept trace is one that a crash could have left. After that gap, the
// handler may have acted on an outcome or a cancellation that it will not get again. Spec 9.11.
func (p *Plan) keepTrace(previous registry.PastLife) {
	cancels := func(event Event) bool { return event.Type == Canceled }
	gap := slices.IndexFunc(p.events, func(event plannedEvent) bool {
		return event.discarded || slices.ContainsFunc(event.Entry.events(), cancels)
	})
	if gap < 0 {
		gap = len(p.events)
	}
	for i, event := range p.events[:gap] {
		if len(event.Entry.Trace) == 0 {
			continue
		}
		if event.Entry.FollowsGap(previous) {
			break
		}
		p.IntactTrace = uint64(i + 1)
	}
	// The notes after the last kept call only tell how the job has ended, unless they decide its race.
	outcomes := p.outcomes()
	decides := func(event Event) bool { return event.lostToTimeout() && finished(outcomes, event.Path) }
	for i := len(p.events) - 1; i >= gap; i-- {
		if event := &p.events[i]; event.Entry.Kind == KindTrace {
			event.discarded = event.discarded || !slices.ContainsFunc(event.Entry.events(), decides)
		} else if !event.discarded && event.Entry.named() {
			break
		}
	}
}
