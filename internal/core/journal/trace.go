package journal

import "github.com/holdfast-registry/holdfast/registry"

// Trace is what the functions of a job have done, in all attempts so far. Spec 9.11.
type Trace struct {
	// Strict is set for a strict job. Spec 9.13.
	Strict bool

	functions map[Path]*history
	// count is the number of events, of which unstored are the last.
	count    int
	unstored []Event
	// canceled and lastGaveUp are the numbers of those events, or 0.
	canceled, lastGaveUp int
	overlapped           bool
}

// history is the part of a trace that belongs to one function. A position is an index of events.
type history struct {
	events    []numberedEvent
	positions map[eventKey]int
	// retried is the number of the latest Retried, and overlapEnd the position after the last
	// overlapped event.
	retried, overlapEnd int
}

// numberedEvent is an event with its number in the whole trace, from 1.
type numberedEvent struct {
	Event
	number int
}

type eventKey struct {
	EventType
	Path
}

// Trace returns the trace that is stored in the entries. continued is as for [Entry.Events].
func (j *Journal) Trace(continued registry.PastLife) *Trace {
	t := &Trace{functions: make(map[Path]*history)}
	for _, entry := range j.traced {
		for _, event := range entry.Events(continued, func() *Journal { return j }) {
			t.add(event)
		}
	}
	return t
}

func (t *Trace) historyOf(step Path) *history {
	h := t.functions[step]
	if h == nil {
		h = &history{events: make([]numberedEvent, 0, 8), positions: make(map[eventKey]int)}
		t.functions[step] = h
	}
	return h
}

// add reports whether the event is new. Concurrent writes may each store the same event.
func (t *Trace) add(event Event) bool {
	h, key := t.historyOf(event.Step), eventKey{event.Type, event.Path}
	if _, known := h.positions[key]; known && event.Type != Retried {
		return false
	}
	t.count++
	h.positions[key] = len(h.events)
	h.events = append(h.events, numberedEvent{event, t.count})
	if event.Overlapped {
		t.overlapped = true
		h.overlapEnd = len(h.events)
	}
	switch event.Type {
	case Retried:
		h.retried = t.count
	case Canceled:
		t.canceled = t.count
	case GaveUp:
		t.lastGaveUp = t.count
	}
	return true
}

// Record adds an event of this attempt, unless the trace has it.
func (t *Trace) Record(event Event) {
	if t.add(event) {
		t.unstored = append(t.unstored, event)
	}
}

// HasCalls reports whether the function of a step has any event.
func (t *Trace) HasCalls(step Path) bool {
	h := t.functions[step]
	return h != nil && len(h.events) > 0
}

// Len returns the number of events.
func (t *Trace) Len() int { return t.count }

// Stored returns how many of the events are stored.
func (t *Trace) Stored() int { return t.count - len(t.unstored) }

// Unstored returns the other events. The caller must not change them.
func (t *Trace) Unstored() []Event { return t.unstored }

// MarkStored notes that the first n events are stored.
func (t *Trace) MarkStored(n int) { t.unstored = t.unstored[max(0, n-t.Stored()):] }

// Branches reports whether a replay could not derive the next call from the stored outcomes alone.
func (t *Trace) Branches() bool { return t.overlapped || t.lastGaveUp > t.Stored() }

// find returns the first event of a type and path, or nil, and its position.
func (h *history) find(eventType EventType, path Path) (*Event, int) {
	position, found := h.positions[eventKey{eventType, path}]
	if !found {
		return nil, 0
	}
	return &h.events[position].Event, position
}

func (h *history) has(eventType EventType, path Path) bool {
	_, found := h.positions[eventKey{eventType, path}]
	return found
}

func (h *history) expects(event *Event) bool {
	return (event.Type == Called || event.Type == Received) && !h.has(Waived, event.Path)
}

// Prelude is the part of a trace that a strict replay repeats before it receives a cancellation. Spec 9.15.
type Prelude struct {
	missing map[preludeKey]bool
	// TookMs is the longest that a function took to reach one of its events.
	TookMs uint64
}

type preludeKey struct {
	step Path
	eventKey
}

// Prelude returns the events before the cancellation, or all if there was none. It leaves out those of
// the steps that a replay does not enter, or enters for another run.
func (t *Trace) Prelude(j *Journal) *Prelude {
	p := &Prelude{missing: make(map[preludeKey]bool)}
	for step, h := range t.functions {
		if j.finished(step) {
			continue
		}
		retried := t.lastRetried(step)
		for _, e := range h.events {
			if h.expects(&e.Event) && e.number > retried && (t.canceled == 0 || e.number < t.canceled) {
				p.missing[preludeKey{step, eventKey{e.Type, e.Path}}] = true
				p.TookMs = max(p.TookMs, e.AtMs)
			}
		}
	}
	return p
}

// Happened takes note of an event of the replay.
func (p *Prelude) Happened(event Event) {
	delete(p.missing, preludeKey{event.Step, eventKey{event.Type, event.Path}})
}

// Over reports whether the replay has repeated all events.
func (p *Prelude) Over() bool { return len(p.missing) == 0 }

// lastRetried returns the number of the latest Retried of a function or of one around it. The handler
// has one only after a continue.
func (t *Trace) lastRetried(step Path) (number int) {
	for ; ; step = step.Parent() {
		if h := t.functions[step]; h != nil {
			number = max(number, h.retried)
		}
		if step == "" {
			return number
		}
	}
}
