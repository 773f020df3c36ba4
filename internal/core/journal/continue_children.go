package journal

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file decides what a continue does with the children of a job. Spec 9.6.

// discardStaleGroups discards the outcomes of groups that rest on a discarded outcome, so that the
// next generation decides them again. An inner group precedes the one around it.
func (p *Plan) discardStaleGroups() {
	outcomes := p.outcomes()
	gone := func(path Path) bool { return path != "" && (outcomes[path] == nil || outcomes[path].discarded) }
	for i := range p.events {
		if event, e := &p.events[i], p.events[i].Entry; e.Kind == KindJoined || e.Kind == KindSelected {
			event.discarded = event.discarded || gone(e.Winner) || slices.ContainsFunc(e.Causes, gone)
		}
	}
}

// sortSpawned sorts the spawned children that the next generation keeps by what the job has recorded
// about them.
func (p *Plan) sortSpawned() {
	outcomes := make(map[Path]*plannedEvent)
	for i := range p.events {
		if event := &p.events[i]; event.Entry.place == keyOutcome {
			outcomes[event.Entry.Path] = event
		}
	}
	for _, event := range p.events {
		start := event.Entry
		if start.Kind != KindSpawn || event.discarded {
			continue
		}
		switch outcome := outcomes[start.Path]; {
		case outcome != nil && outcome.discarded && outcome.Entry.Kind == KindFailure:
			p.FailedChildren = append(p.FailedChildren, start.Child)
			if ms := outcome.Entry.EndedMs; p.FailedSinceMs == 0 || ms < p.FailedSinceMs {
				p.FailedSinceMs = ms
			}
		case outcome != nil && !outcome.discarded && outcome.Entry.Failure():
			p.Handled = append(p.Handled, start.Child)
		case (outcome == nil || outcome.discarded) && !start.Detached:
			p.Unread = append(p.Unread, start.Child)
		}
	}
}

// AwaitedFailure is the failure of a child that AwaitChild has recorded.
type AwaitedFailure struct {
	ChildID string
	AtMs    uint64
}

// Children answers what a journal does not record about the children that a job has submitted itself.
type Children interface {
	// SubmittedAfter reports whether the job submitted another child after it read a failure.
	SubmittedAfter(AwaitedFailure) bool
	Exists(id string) bool
}

// discardChildFailures discards the failures that AwaitChild has recorded, and of a deprecated Ask,
// after which the job neither ran a step that is kept nor submitted a child. With check it also looks
// for what makes that unsafe.
func (p *Plan) discardChildFailures(nowMs uint64, children Children, check bool) {
	stepFollows, deleted := false, ""
	for i := range slices.Backward(p.events) {
		event := &p.events[i]
		if kind := event.Entry.Kind; event.EventType != rules.EventStep || kind == KindRetry || kind == KindSkipped || kind == KindWarning {
			continue
		}
		line := event.Entry.Describe()
		switch {
		case line.Kind != kindChild:
			if !stepFollows && !event.discarded {
				if stepFollows = true; line.Kind == kindSent {
					reopen(event, p.closings()[line.Question], nowMs)
				}
			}
		case line.Error == nil:
			if !stepFollows && !event.discarded && !children.Exists(line.Name) {
				deleted = line.Name
			}
		case stepFollows || !event.discarded && children.SubmittedAfter(AwaitedFailure{line.Name, event.OccurredAtMs}):
			p.Handled = append(p.Handled, line.Name)
		default:
			// The deleted child may have been submitted instead of this one.
			if check && deleted != "" && p.Unsafe == nil {
				p.Unsafe = &Unsafe{Failure: event.label(), Later: []string{deleted}, LaterDeleted: true}
			}
			p.FailedChildren, event.discarded = append(p.FailedChildren, line.Name), true
		}
	}
}
