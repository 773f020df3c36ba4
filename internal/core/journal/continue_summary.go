package journal

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file describes a plan to an operator, in calls instead of events. Spec 5.46.

// plannedCall is a step, child, question, signal wait or named timer.
type plannedCall struct {
	// start is its first event, and latest the one that has its state.
	start, latest *plannedEvent
	discarded     bool
	inCleanup     bool
	approvers     []string
}

// calls returns the calls in the order of their first events.
func (p *Plan) calls() (calls []*plannedCall) {
	j, kept := New(), make(map[*Entry]bool)
	byPath := make(map[numbered]*plannedCall)
	for i := range p.events {
		event, e := &p.events[i], p.events[i].Entry
		j.Add(e)
		kept[e] = !event.discarded
		key := numbered{name: string(e.Path.Awaited())}
		switch {
		case e.Path == "" || event.label() == "" || e.Path.IsGroup() || e.unnamedInput() || e.HasDefaults() || e.Kind == KindVersion:
			continue
		case e.Kind == KindCounted:
			key.n = e.N
		case j.Round(e.Path.Parent(), 1) != nil:
			key.name = string(e.Path.Parent())
		}
		call := byPath[key]
		if call == nil {
			call = &plannedCall{start: event}
			byPath[key] = call
			calls = append(calls, call)
		}
		if e.Prompt != nil && e.Prompt.Approvers != nil {
			call.approvers = e.Prompt.Approvers
		}
		call.inCleanup = call.inCleanup || e.Cleanup || e.Kind == KindSpawn && p.children.IsCleanup(e.Child)
		// A wait gets the same outcome again if what it has waited for is kept.
		recurs := kept[j.Taken(e)] || (e.Kind == KindJoined || e.Kind == KindFired) && !call.start.discarded
		call.latest, call.discarded = event, event.discarded && !recurs
	}
	return calls
}

func (c *plannedCall) failed() bool {
	e := c.latest.Entry
	return e.Failure() || e.Kind == KindCounted && e.Describe().Error != nil
}

func (c *plannedCall) succeeded() bool {
	switch c.latest.Entry.Kind {
	case KindResult: // that of a question only means that it was sent
		return c.start.Entry.Kind != KindQuestion
	case KindCounted, KindJoined, KindFired, KindReceived, KindAnswered:
		return !c.failed()
	}
	return false
}

// name is that of the failure, if there is one, so that it can be passed to --rerun.
func (c *plannedCall) name() string {
	if c.failed() {
		return c.latest.label()
	}
	return c.start.label()
}

func namesOf(calls []*plannedCall, wanted func(*plannedCall) bool) (names []string) {
	for _, call := range calls {
		if wanted(call) {
			names = append(names, call.name())
		}
	}
	return names
}

// staysFailed is false for the loser of a race, which needs no repair.
func (c *plannedCall) staysFailed() bool { return c.failed() && !c.discarded && !c.latest.lostToCall }

// Failures returns the names of all calls that have failed.
func (p *Plan) Failures() []string {
	return namesOf(p.calls(), func(c *plannedCall) bool { return c.failed() && !c.latest.lostToCall })
}

// Summary counts the calls by their fate. It leaves NewKeys to the caller, who knows the storage format.
func (p *Plan) Summary() *registry.ContinuePlan {
	calls := p.calls()
	s := new(registry.ContinuePlan)
	discardsCall := slices.ContainsFunc(p.events, func(event plannedEvent) bool { return event.discarded && event.Entry.place != keyNote })
	if names := namesOf(calls, (*plannedCall).staysFailed); p.workflow && !discardsCall && len(names) > 0 {
		s.Warnings = []string{"Nothing is discarded, so the recorded failures stay. To run one again, use --rerun with its name: " + rules.QuoteNames(names) + "."}
	}
	for _, call := range calls {
		switch {
		case call.staysFailed():
			s.KeptFailures++
			s.KeptFailureNames = appendPreviewed(s.KeptFailureNames, call.name())
			continue
		case !call.discarded:
			s.Kept++
			continue
		case call.failed():
			s.DiscardedFailures++
		case call.succeeded():
			s.DiscardedFinished++
		}
		s.Discarded++
		s.DiscardedNames = appendPreviewed(s.DiscardedNames, call.name())
		if call.start.Entry.opensQuestion() {
			s.Reopened++
			s.Questions = appendPreviewed(s.Questions, registry.ReopenedQuestion{Name: call.start.label(), Approvers: call.approvers})
		}
	}
	return s
}

func appendPreviewed[T any](list []T, item T) []T {
	if len(list) == registry.MaxPreviewed {
		return list
	}
	return append(list, item)
}
