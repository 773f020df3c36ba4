package jobs

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file chooses the next inputs of a workflow among its waits. Spec 17.4.

// maxOfferedBytes lets the outcomes of all offers share a batch, and their values a response.
const maxOfferedBytes = 1 << 20

// WorkflowWait is a timer, signal wait, question or child that a branch of a workflow is awaiting.
type WorkflowWait struct {
	WaitState
	// Group is above 0 for a member of an all or settle. A group has each path once.
	Group  uint32
	Settle bool
	// ResultBytes is the size of a finished child's result.
	ResultBytes int
}

func (w *WorkflowWait) takesSignal() bool {
	return w.Outcome != nil && w.Outcome.Kind == journal.KindReceived
}

func (w *WorkflowWait) valueBytes() int {
	if w.Offer != nil {
		return len(w.Offer.Value)
	}
	return w.ResultBytes
}

// candidate is a single wait or a group that is ready. That of the unnamed timer has no offers.
type candidate struct {
	journal.Readiness
	offers []*WorkflowWait
}

func (c candidate) isSingleChild() bool {
	if len(c.offers) == 0 || c.offers[0].Group > 0 {
		return false
	}
	outcome := c.offers[0].Outcome
	return outcome.Kind == journal.KindJoined || outcome.Kind == journal.KindCounted || outcome.Child != ""
}

// ReadyFirst returns the waits whose outcomes the workflow gets next, or reports that its unnamed timer
// is due instead. untilMs is 0 if it has none. The members of a group need distinct signals, so their
// states may change.
func ReadyFirst(replay *journal.Replay, waits []*WorkflowWait, untilMs, nowMs uint64) (offers []*WorkflowWait, timerDue bool) {
	ready := candidates(replay, waits)
	if untilMs > 0 && untilMs <= nowMs {
		ready = append(ready, candidate{Readiness: journal.Readiness{ReadyMs: untilMs}})
	}
	if len(ready) == 0 {
		return nil, false
	}
	slices.SortStableFunc(ready, func(a, b candidate) int { return a.Compare(b.Readiness) })
	offers = ready[0].offers
	// Unlike a signal, the outcome of a child is not lost if an earlier input ends the wait for it.
	for i := 1; i < len(ready) && ready[0].isSingleChild() && ready[i].isSingleChild(); i++ {
		offers = append(offers, ready[i].offers...)
	}
	return limitOffers(offers), len(offers) == 0
}

// candidates returns what is ready, in the order of the waits.
func candidates(replay *journal.Replay, waits []*WorkflowWait) (ready []candidate) {
	groups := make(map[uint32][]*WorkflowWait)
	for _, w := range waits {
		groups[w.Group] = append(groups[w.Group], w)
	}
	for _, w := range waits {
		switch members := groups[w.Group]; {
		case w.Group == 0 && w.Outcome != nil:
			ready = append(ready, candidate{w.Readiness, []*WorkflowWait{w}})
		case w.Group > 0 && w == members[0]:
			assignSignals(replay, members)
			if group, ok := checkGroup(members); ok {
				ready = append(ready, group)
			}
		}
	}
	return ready
}

// assignSignals gives each member its own signal. It hides none from other waits, since the group may
// never be ready.
func assignSignals(replay *journal.Replay, members []*WorkflowWait) {
	for _, w := range members {
		if !w.takesSignal() {
			continue
		}
		w.WaitState = CheckSignal(replay, w.Outcome.Path, w.Outcome.Signal)
		if w.Offer != nil {
			replay.Reserve(w.Offer)
			defer replay.Release(w.Offer)
		}
	}
}

func checkGroup(members []*WorkflowWait) (group candidate, ready bool) {
	var signals []*WorkflowWait
	var firstFailed *WorkflowWait
	for _, w := range members {
		switch {
		case w.Outcome == nil:
			continue
		case w.takesSignal():
			signals = append(signals, w)
		default:
			group.offers = append(group.offers, w)
		}
		if group.Before(w.Readiness) {
			group.Readiness = w.Readiness
		}
		if !w.Settle && w.Outcome.Failure() && (firstFailed == nil || w.Before(firstFailed.Readiness)) {
			firstFailed = w
		}
	}
	if firstFailed != nil { // the caller gets an error, so it would never see the signals
		group.Readiness = firstFailed.Readiness
		return group, true
	}
	group.offers = append(group.offers, signals...)
	return group, len(group.offers) == len(members)
}

// limitOffers returns as many offers as one write can take. It keeps the signals of a group together if
// it can, because a cancellation between two writes would lose those of the first.
func limitOffers(offers []*WorkflowWait) []*WorkflowWait {
	bytes := 0
	for i, w := range offers {
		bytes += w.valueBytes()
		if i == 0 || i < rules.MaxInputs && bytes <= maxOfferedBytes {
			continue
		}
		if firstSignal := slices.IndexFunc(offers[:i], (*WorkflowWait).takesSignal); firstSignal > 0 {
			return offers[:firstSignal]
		}
		return offers[:i]
	}
	return offers
}
