package check

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// provenEvents is the oracle for streams: the events that responses prove to exist. It includes an
// event only if its generation is certain.
type provenEvents struct {
	view *view
	// lives has the sorted generations that responses and streams show for each process, and shown
	// has the evidence for each.
	lives map[string][]uint64
	shown map[life]*shown
	// events has the events in responses. checkWatches adds those that only streams delivered, as
	// the first such stream delivered them.
	events map[eventPlace]provenEvent
	// told has the changes that feeds delivered about events.
	told map[eventPlace]*registry.ProcessChange
	// appends are the calls that may have written an event, by process and payload.
	appends map[string][]*history.Op
	// registers has the registrations with unknown outcome.
	registers map[string][]*history.Op
	// ends has the final reads of the run, and quietNs is the time of the last write or fault.
	ends    history.Ends
	quietNs int64
}

// life is one generation of a process.
type life struct {
	id    string
	began uint64
}

// eventPlace identifies an event by generation and sequence.
type eventPlace struct {
	life
	sequence uint64
}

// shown records when a generation is known to have existed.
type shown struct {
	// byAnswer is set if a response shows the generation, and not only a stream.
	byAnswer bool
	// lastRevision is the greatest revision at which it was observed.
	lastRevision uint64
	// first is the observation that returned first, and last the one that was invoked last.
	first, last *history.Op
}

// provenEvent is an event with the operation or stream that shows it.
type provenEvent struct {
	event *registry.ProcessEvent
	text  string
	by    string
	op    *history.Op
}

func newProven(v *view) *provenEvents {
	l := &provenEvents{
		view: v, lives: make(map[string][]uint64), shown: make(map[life]*shown), events: make(map[eventPlace]provenEvent),
		told: make(map[eventPlace]*registry.ProcessChange), appends: make(map[string][]*history.Op), registers: make(map[string][]*history.Op), ends: history.EndsOf(v.Ops),
	}
	for _, o := range v.Ops {
		l.send(o)
	}
	for _, f := range v.Faults {
		l.quietNs = max(l.quietNs, f.AtNs)
	}
	for _, o := range v.judged {
		l.seeRecords(o)
	}
	for _, s := range v.Streams {
		for _, item := range s.Items {
			switch {
			case item.Event != nil:
				l.see(life{item.Event.ProcessID, item.Life}, 0, nil)
			case item.Change != nil && item.Change.Kind != registry.ChangePruned:
				of := life{item.Change.ProcessID, item.Change.Life}
				l.see(of, item.Change.Revision, nil)
				if isEvent(item.Change.Kind) {
					l.told[eventPlace{of, item.Change.Sequence}] = item.Change
				}
			}
		}
	}
	for at := range l.shown {
		l.lives[at.id] = append(l.lives[at.id], at.began)
	}
	for _, lives := range l.lives {
		slices.Sort(lives)
	}
	for _, o := range v.judged {
		l.seeEvents(o)
	}
	return l
}

// send records the event or generation that a call may have written.
func (l *provenEvents) send(o *history.Op) {
	if !history.IsRead(o.Call) {
		l.quietNs = max(l.quietNs, o.ReturnNs)
	}
	switch call := o.Call.(type) {
	case model.AppendEvent:
		key := call.ProcessID + " " + string(call.Request.Payload)
		l.appends[key] = append(l.appends[key], o)
	case model.CompleteProcess:
		key := call.ProcessID + " " + endPayload(call)
		l.appends[key] = append(l.appends[key], o)
	case model.RequestProcessAbandon: // finishes a process that no worker is running
		key := call.ProcessID + " " + endPayload(model.CompleteProcess{Output: model.Abandoned(call.Request)})
		l.appends[key] = append(l.appends[key], o)
	case model.RegisterProcess:
		if o.Outcome == history.Unknown {
			l.registers[call.Registration.ID] = append(l.registers[call.Registration.ID], o)
		}
	}
}

// endPayload returns the payload of the event that a completion writes.
func endPayload(call model.CompleteProcess) string {
	return `{"await_output":` + jsonText(call.Output) + `}`
}

// seeRecords records the generations in a response.
func (l *provenEvents) seeRecords(o *history.Op) {
	if o.Outcome != history.OK {
		return
	}
	see := func(r *registry.ProcessRecord) { l.see(life{r.ID, r.Life}, max(r.Revision, o.Info.Revision), o) }
	if o.Answer.Record != nil {
		see(o.Answer.Record)
	}
	for i := range o.Answer.Records {
		see(&o.Answer.Records[i])
	}
	for i := range o.Answer.Claims {
		see(&o.Answer.Claims[i].Record)
	}
	for i := range o.Answer.Entries {
		see(&o.Answer.Entries[i].Record)
	}
}

func (l *provenEvents) see(at life, revision uint64, by *history.Op) {
	s := l.shown[at]
	if s == nil {
		s = new(shown)
		l.shown[at] = s
	}
	s.lastRevision = max(s.lastRevision, revision)
	if by == nil {
		return
	}
	s.byAnswer = true
	if s.first == nil || by.ReturnNs < s.first.ReturnNs {
		s.first = by
	}
	if s.last == nil || by.InvokeNs > s.last.InvokeNs {
		s.last = by
	}
}

// at returns a process's generation at a revision, and whether that is certain: the same generation
// was also observed later, or it cannot have been pruned.
func (l *provenEvents) at(id string, revision uint64) (life, bool) {
	i, found := slices.BinarySearchFunc(l.lives[id], revision, cmp.Compare[uint64])
	if !found {
		i--
	}
	if i < 0 {
		return life{}, false
	}
	began := life{id, l.lives[id][i]}
	return began, l.shown[began].lastRevision >= revision || !l.view.mayBePruned(id)
}

// seeEvents records the events in a response.
func (l *provenEvents) seeEvents(o *history.Op) {
	if o.Outcome != history.OK {
		return
	}
	show := func(e *registry.ProcessEvent) {
		at, certain := l.at(e.ProcessID, o.Info.Revision)
		if _, known := l.events[eventPlace{at, e.Sequence}]; certain && !known {
			l.events[eventPlace{at, e.Sequence}] = provenEvent{e, jsonText(e), describe(o), o}
		}
	}
	if o.Answer.Event != nil {
		show(o.Answer.Event)
	}
	for i := range o.Answer.Events {
		show(&o.Answer.Events[i])
	}
}

// sent returns the calls that may have written an event.
func (l *provenEvents) sent(e *registry.ProcessEvent, seenNs int64) (by []*history.Op) {
	for _, o := range l.appends[e.ProcessID+" "+string(e.Payload)] {
		fits := isCoreTerminal(e.EventType)
		if call, appends := o.Call.(model.AppendEvent); appends {
			key := ""
			if call.Request.Replay != nil {
				key = call.Request.Replay.Key
			}
			fits = call.Request.EventType == e.EventType && key == e.ReplayKey
		}
		if fits && o.Outcome != history.Refused && o.InvokeNs < seenNs {
			by = append(by, o)
		}
	}
	return by
}

// final returns a process's final state, and whether it was read after the last write of the run.
func (l *provenEvents) final(id string) (history.ProcessEnd, bool) {
	end := l.ends.Processes[id]
	return end, l.view.options.Complete && end.Record != nil && end.Read != nil &&
		end.Record.InvokeNs > l.quietNs && end.Read.InvokeNs > l.quietNs
}

// registered reports whether a generation appears in a response, or may come from a registration
// whose response was lost.
func (l *provenEvents) registered(at life, seenNs int64) bool {
	s := l.shown[at]
	return s != nil && s.byAnswer || slices.ContainsFunc(l.registers[at.id], func(o *history.Op) bool { return o.InvokeNs < seenNs })
}

// mayEnd reports whether a process can have been pruned by byNs.
func (l *provenEvents) mayEnd(id string, byNs int64) bool {
	end := l.view.ended[id]
	return end != nil && end.InvokeNs < byNs && slices.ContainsFunc(l.view.pruned, func(p *history.Op) bool { return p.InvokeNs < byNs })
}
