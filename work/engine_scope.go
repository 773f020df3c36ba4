package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// This file relates a call to the handler or step that makes it.

// plainScope is a [scope] with the engine's types.
type plainScope struct {
	step *stepRun
	path journal.Path
	// item is the innermost item of a Map in that function, or nil.
	item *mapItem
}

func plainScopeOf(ctx context.Context) plainScope {
	s := scopeOf(ctx)
	item, _ := s.item.(*mapItem)
	return plainScope{step: stepRunOf(s.step), path: s.path, item: item}
}

// stepRunOf returns nil for nil, and for the step of a workflow.
func stepRunOf(function *stepFunction) (s *stepRun) {
	if function != nil {
		s, _ = function.nesting.(*stepRun)
	}
	return s
}

func (s *stepRun) newCall(named bool) *call {
	return &call{baseCall: baseCall{attempt: s.pass.attempt, handler: s.handler, caller: s, named: named}, pass: s.pass, step: s}
}

func (c *call) newStepRun(frame *journal.Frame, function stepFunction) *stepRun {
	s := &stepRun{stepFunction: function, pass: c.pass, parent: c.step, frame: frame}
	s.nesting, s.depth = s, c.step.depth+1
	return s
}

func (s *stepRun) markStopped() {
	for ; s != nil; s = s.parent {
		s.stopped = true
	}
}

func (s *stepRun) noteReturn() {
	if s.calls > 0 {
		s.pass.inFlight++ // the inner calls no longer stand in for the step's own
	}
}
