package journal

import "slices"

// A signal is undelivered if a wait has taken it, and the code of the handler has never got it. Only a
// function that runs can tell, and a replay skips the steps that have an outcome, so each function
// reports on its own calls when it ends. Spec 15.4.

// SignalSet has the ordinals of signals, by their name.
type SignalSet map[string][]uint64

// Deliveries is what a step's outcome, or the last note of an attempt, says about signals.
type Deliveries struct {
	// Undelivered has those that the function's own waits have taken, and that it has not got.
	Undelivered SignalSet `json:"undelivered,omitempty"`
	// Delivered has those that it has got from the waits of the functions around it.
	Delivered SignalSet `json:"delivered,omitempty"`
}

// TakenBy returns the signals that the waits at these paths have taken, or nil if there are none.
func (j *Journal) TakenBy(waits []Path) (taken SignalSet) {
	for _, path := range slices.Compact(slices.Sorted(slices.Values(waits))) {
		receipt := j.Outcome(path)
		if receipt == nil || receipt.Kind != KindReceived {
			continue
		}
		if taken == nil {
			taken = make(SignalSet)
		}
		taken[receipt.Signal] = append(taken[receipt.Signal], receipt.Ordinal)
	}
	return taken
}

// UndeliveredNote returns the report of a handler that is about to complete its job or to continue as new.
// It counts only under this fencing token: after a crash, the next attempt reports for itself.
func UndeliveredNote(signals SignalSet, fencingToken uint64) *Entry {
	return &Entry{Kind: KindTrace, FencingToken: fencingToken, Deliveries: Deliveries{Undelivered: signals}}
}

// UndeliveredUnder returns the signals in the [UndeliveredNote] of an attempt.
func (j *Journal) UndeliveredUnder(fencingToken uint64) SignalSet {
	for _, e := range slices.Backward(j.reports) {
		if e.Kind == KindTrace && e.FencingToken == fencingToken {
			return e.Undelivered
		}
	}
	return nil
}

// undelivered combines the handler's report with those of its steps.
func (j *Journal) undelivered(byHandler SignalSet) map[numbered]bool {
	ids := make(map[numbered]bool)
	for id := range byHandler.all {
		ids[id] = true
	}
	for _, e := range j.reports {
		if e.Kind == KindTrace {
			continue
		}
		for id := range e.Undelivered.all {
			ids[id] = true
		}
	}
	for _, e := range j.reports {
		for id := range e.Delivered.all {
			delete(ids, id)
		}
	}
	// A step that could not report may have got any signal that was taken before it ended.
	for _, e := range j.steps[:j.unreported] {
		if e.Kind == KindReceived {
			delete(ids, numbered{e.Signal, e.Ordinal})
		}
	}
	return ids
}

// endsStep reports whether the entry is the result or failure of a step's function.
func (e *Entry) endsStep() bool {
	return e.HasEffect() && e.Kind != KindRetry && e.Kind != KindSpawn
}

// reportsDeliveries is false for a retry, whose function runs again.
func (e *Entry) reportsDeliveries() bool {
	return len(e.Undelivered)+len(e.Delivered) > 0 && e.Kind != KindRetry
}

func (s SignalSet) all(yield func(numbered) bool) {
	for name, ordinals := range s {
		for _, ordinal := range ordinals {
			if !yield(numbered{name, ordinal}) {
				return
			}
		}
	}
}
