package check

import (
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// streamedEvidence collects the changes and events that streams delivered, which lets the replay
// follow fewer worlds. [checkWatches] and [checkFeeds] verify that streams agree with each other
// and with responses.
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
				// All feeds deliver the same changes for a revision, so one feed is enough.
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

// mayMake reports whether an operation can have created a revision.
func (e *streamedEvidence) mayMake(o *history.Op, revision uint64) bool {
	for _, c := range e.changes[revision] {
		if !explains(o, c) {
			return false
		}
	}
	return true
}

// knows reports whether a feed delivered the changes of a revision.
func (e *streamedEvidence) knows(revision uint64) bool { return len(e.changes[revision]) > 0 }

// mayWrite reports whether an event can have been written: no stream delivered a different one with
// the same generation and sequence.
func (e *streamedEvidence) mayWrite(s *model.State, event *registry.ProcessEvent) bool {
	p := s.Processes[event.ProcessID]
	if p == nil {
		return true
	}
	came := e.events[eventPlace{life{event.ProcessID, p.Life}, event.Sequence}]
	return came == nil || sameEvent(came, event)
}
