package check

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// evidence collects the events, generations and leases that appear in responses. They reveal what
// unknown operations did, to the extent that any later response depends on it.
type evidence struct {
	// events is indexed by process and sequence, with one entry per generation.
	events map[string]map[uint64][]*registry.ProcessEvent
	// lives has each process's generations: the revisions at which it was registered.
	lives map[string][]uint64
	// leases has the leases of each incarnation.
	leases map[incarnation][]*registry.ProcessLease
	// never marks the indexes of unknown operations that cannot have taken effect: appends whose
	// event is missing from the final read of the log.
	never map[int]bool
}

func collect(v *view) *evidence {
	e := &evidence{
		events: make(map[string]map[uint64][]*registry.ProcessEvent), lives: make(map[string][]uint64), leases: make(map[incarnation][]*registry.ProcessLease),
		never: make(map[int]bool),
	}
	last := make(map[string]*history.Op)
	for _, o := range v.judged {
		if o.Answer.Event != nil {
			e.event(o.Answer.Event)
		}
		for i := range o.Answer.Events {
			e.event(&o.Answer.Events[i])
		}
		if o.Answer.Lease != nil {
			e.lease(o.Answer.Lease)
		}
		if o.Answer.Record != nil {
			e.life(o.Answer.Record)
		}
		for i := range o.Answer.Claims {
			e.lease(&o.Answer.Claims[i].Lease)
			e.life(&o.Answer.Claims[i].Record)
		}
		if read, ok := o.Call.(model.EventsAfter); ok && read.After == 0 && o.Outcome == history.OK {
			last[read.ProcessID] = o // judged is ordered by revision
		}
	}
	if v.options.Complete {
		e.absent(v, last)
	}
	return e
}

func (e *evidence) event(event *registry.ProcessEvent) {
	log := e.events[event.ProcessID]
	if log == nil {
		log = make(map[uint64][]*registry.ProcessEvent)
		e.events[event.ProcessID] = log
	}
	for _, seen := range log[event.Sequence] {
		if sameEvent(seen, event) && seen.OccurredAtMs == event.OccurredAtMs {
			return
		}
	}
	log[event.Sequence] = append(log[event.Sequence], event)
}

func (e *evidence) life(r *registry.ProcessRecord) {
	if !slices.Contains(e.lives[r.ID], r.Life) {
		e.lives[r.ID] = append(e.lives[r.ID], r.Life)
	}
}

func sameEvent(a, b *registry.ProcessEvent) bool {
	return string(a.Payload) == string(b.Payload) && a.EventType == b.EventType
}

func (e *evidence) lease(l *registry.ProcessLease) {
	who := incarnationOf(l)
	for _, seen := range e.leases[who] {
		if seen.LeaseToken == l.LeaseToken {
			return
		}
	}
	e.leases[who] = append(e.leases[who], l)
}

// absent marks the appends whose event is missing from the final read of the log. It requires a
// complete run, at whose end no node has a call in flight.
func (e *evidence) absent(v *view, last map[string]*history.Op) {
	for _, o := range v.unknown {
		appended, ok := o.Call.(model.AppendEvent)
		read := last[appended.ProcessID]
		if !ok || read == nil || read.InvokeNs < o.ReturnNs || v.mayBePruned(appended.ProcessID) {
			continue
		}
		e.never[o.Index] = !slices.ContainsFunc(read.Answer.Events, sameAs(appended))
	}
}

// sameAs returns a predicate that matches the event written by an append.
func sameAs(appended model.AppendEvent) func(registry.ProcessEvent) bool {
	return func(event registry.ProcessEvent) bool {
		return string(event.Payload) == string(appended.Request.Payload)
	}
}
