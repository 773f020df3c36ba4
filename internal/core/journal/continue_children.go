package journal

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides what a continue does with the children of a job. Spec 9.6.

// latestOutcomes returns the outcomes, kept or not, with a child's repeated waits under the child's
// path. The child's own outcome takes precedence over the interruptions. Spec 9.15.
func (p *Plan) latestOutcomes() map[Path]*plannedEvent {
	outcomes := make(map[Path]*plannedEvent)
	for i := range p.events {
		event := &p.events[i]
		if event.Entry.place != keyOutcome {
			continue
		}
		path := event.Entry.Path.Awaited()
		if earlier := outcomes[path]; earlier == nil || earlier.Entry.Kind == KindInterrupted || event.Entry.Kind != KindInterrupted {
			outcomes[path] = event
		}
	}
	return outcomes
}

// childFailure reports whether the entry records the failure of a spawned child.
func (e *Entry) childFailure() bool { return e.Kind == KindFailure && e.Child != "" }

// findChildFailure returns the index of the failure or interruption of the spawned child with this
// name, or -1. Discarding the spawn instead would start this child and all later ones from scratch,
// which is right only if the child has been deleted.
func (p *Plan) findChildFailure(name string) int {
	var spawn *Entry
	for i, event := range p.events {
		switch e := event.Entry; {
		case spawn == nil && e.Kind == KindSpawn && e.Path.String() == name:
			spawn = e
		case spawn != nil && e.Path.Awaited() == spawn.Path && e.Failure() && p.children.Exists(spawn.Child):
			return i
		}
	}
	return -1
}

// SpawnedChild is a child with a spawn entry.
type SpawnedChild struct {
	ID, Name string
	// Unread marks an attached child without a kept outcome, unless it is in [Plan.FailedChildren].
	Unread bool
	// Late marks a child that was spawned after a cause had failed, other than one in another item of its map.
	Late bool
	// LastStepMs is when the job recorded its last kept result or winner after the spawn, or 0.
	LastStepMs uint64
}

// sortSpawned sorts the spawned children by what the next generation keeps about them.
func (p *Plan) sortSpawned() {
	outcomes := p.latestOutcomes()
	var lastStep registry.ProcessEvent
	// A replay does not wait for the members of a group whose interruption is kept.
	var lastAbandoned uint64
	for _, event := range p.events {
		if !event.discarded && event.Entry.Kind == KindInterrupted && event.Entry.Path.IsGroup() {
			lastAbandoned = event.Sequence
		}
		if kind := event.Entry.Kind; !event.discarded && (kind == KindResult || kind == KindCounted || kind == KindSelected) {
			lastStep = *event.ProcessEvent
		}
	}
	for i, event := range p.events {
		start := event.Entry
		if start.Kind != KindSpawn {
			continue
		}
		if event.discarded {
			if start.Detached {
				p.ReplacedDetached = append(p.ReplacedDetached, start.Child)
			} else {
				p.Replaced = append(p.Replaced, start.Child)
			}
			continue
		}
		child := SpawnedChild{ID: start.Child, Name: start.Path.String(), Late: event.late}
		if lastStep.Sequence > event.Sequence {
			child.LastStepMs = lastStep.OccurredAtMs
		}
		switch outcome := outcomes[start.Path]; {
		case outcome != nil && outcome.discarded && outcome.Entry.Kind == KindFailure:
			p.FailedChildren, p.events[i].reopened = append(p.FailedChildren, start.Child), true
			if ms := outcome.Entry.EndedMs; p.FailedSinceMs == 0 || ms < p.FailedSinceMs {
				p.FailedSinceMs = ms
			}
		case outcome != nil && !outcome.discarded && outcome.Entry.Failure(), outcome == nil && event.Sequence < lastAbandoned:
			p.Handled = append(p.Handled, start.Child)
		case outcome == nil || outcome.discarded:
			child.Unread = !start.Detached && !p.KeepsCause // an undo resumes only the named children
			p.events[i].reopened = outcome != nil && outcome.Entry.Failure()
		}
		p.Spawned = append(p.Spawned, child)
	}
}

// AwaitedFailure is the failure of a child that AwaitChild has recorded.
type AwaitedFailure struct {
	ChildID        string
	AtMs, Sequence uint64
}

// Children answers what a journal does not record about the children of its job.
type Children interface {
	// SubmittedAfter reports whether the job submitted another child after it read a failure. awaited
	// has, by ID, the sequence of the first entry in which AwaitChild recorded an output.
	SubmittedAfter(failure AwaitedFailure, awaited map[string]uint64) bool
	Exists(id string) bool
	// IsCleanup reports whether a child was spawned in a cleanup, or as a compensation.
	IsCleanup(id string) bool
}

// discardChildFailures discards the failures that AwaitChild has recorded, and of a deprecated Ask,
// after which the job neither ran a step that is kept nor submitted a child. With check it also looks
// for what makes that unsafe.
func (p *Plan) discardChildFailures(check bool) {
	awaited := make(map[string]uint64)
	for _, event := range slices.Backward(p.events) {
		if id, ok := rules.AwaitedChild(event.ReplayKey); ok {
			awaited[id] = event.Sequence
		}
	}
	stepFollows, deleted := false, ""
	for i := range slices.Backward(p.events) {
		event := &p.events[i]
		if e := event.Entry; event.EventType != rules.EventStep || e.Kind == KindRetry || e.place == keyNote || e.unnamedInput() {
			continue
		}
		line := event.Entry.Describe()
		switch {
		case line.Kind != kindChild:
			if !stepFollows && !event.discarded {
				stepFollows = true
				if line.Kind == kindSent {
					reopen(event, p.closings()[line.Question], p.nowMs)
				}
			}
		case line.Error == nil:
			if !stepFollows && !event.discarded && !p.children.Exists(line.Name) {
				deleted = line.Name
			}
		case stepFollows || !event.discarded && p.children.SubmittedAfter(AwaitedFailure{line.Name, event.OccurredAtMs, event.Sequence}, awaited):
			p.Handled = append(p.Handled, line.Name)
		default:
			// The deleted child may have been submitted instead of this one.
			if check && deleted != "" && p.Unsafe == nil {
				p.Unsafe = &Unsafe{Later: []string{deleted}}
			}
			p.FailedChildren, event.discarded = append(p.FailedChildren, line.Name), true
		}
	}
}
