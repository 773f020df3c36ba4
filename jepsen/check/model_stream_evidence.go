package check

import (
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// streamedEvidence has the changes of revisions, and the events of lives, that streams
// brought. With it the replay follows fewer worlds. Whether streams contradict each other, or
// answers, is for checkWatches and checkFeeds to find.
type streamedEvidence struct {
	changes map[uint64][]*registry.ProcessChange
	events  map[eventPlace]*registry.ProcessEvent
}

func collectStreams(streams []*history.Stream) *streamedEvidence {
	e := &streamedEvidence{changes: make(map[uint64][]*registry.ProcessChange), events: make(map[eventPlace]*registry.ProcessEvent)}
	from := make(map[uint64]int)
	for _, s := range streams {
		for _, item := range s.Items {
			switch {
			case item.Event != nil:
				e.events[eventPlace{life{item.Event.ProcessID, item.Life}, item.Event.Sequence}] = item.Event
			case item.Change != nil:
				// Several feeds bring the same changes of a revision: one feed is enough.
				at := item.Change.Revision
				if by, known := from[at]; !known || by == s.Index {
					from[at] = s.Index
					e.changes[at] = append(e.changes[at], item.Change)
				}
			}
		}
	}
	return e
}

// mayMake tells whether an operation can have made a revision.
func (e *streamedEvidence) mayMake(o *history.Op, revision uint64) bool {
	for _, c := range e.changes[revision] {
		if !explains(o, c) {
			return false
		}
	}
	return true
}

// knows tells whether a feed brought the changes of a revision.
func (e *streamedEvidence) knows(revision uint64) bool { return len(e.changes[revision]) > 0 }

// mayWrite tells whether an operation may have written an event: no stream brought another
// one with the same sequence in the same life.
func (e *streamedEvidence) mayWrite(s *model.State, event *registry.ProcessEvent) bool {
	p := s.Processes[event.ProcessID]
	if p == nil {
		return true
	}
	came := e.events[eventPlace{life{event.ProcessID, p.Life}, event.Sequence}]
	return came == nil || sameEvent(came, event)
}
