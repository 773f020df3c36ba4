package fsm

import (
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxUnindexed is how many events a process may have without an index: a search through so
// few takes no longer, and most processes never have more.
const maxUnindexed = 8

// eventIndex is derived from the events of a process, so that no read has to look
// through a long log.
type eventIndex struct {
	byReplayKey map[string]*event
	// byType is in the order of the names.
	byType []typeSequences
	// wakes are the sequences of the events with a wake that nobody acked.
	wakes btree.Set[uint32]
}

// typeSequences are the sequences of the events of one type, ascending.
// registry.MaxEventSequence lets them take four bytes.
type typeSequences struct {
	eventType string
	sequences []uint32
}

// indexEvents makes the index anew.
func (p *process) indexEvents() *eventIndex {
	x := &eventIndex{byReplayKey: make(map[string]*event)}
	for _, e := range p.events {
		x.add(e, p.wakes(e))
	}
	return x
}

// wakes tells whether an event has a wake that nobody acked.
func (p *process) wakes(e *event) bool {
	return e.Semantics.Wake != nil && !p.acked(uint32(e.Sequence))
}

// add adds the newest event.
func (x *eventIndex) add(e *event, wakes bool) {
	if e.ReplayKey != "" {
		x.byReplayKey[e.ReplayKey] = e
	}
	place, found := x.findType(e.EventType)
	if !found {
		x.byType = slices.Insert(x.byType, place, typeSequences{eventType: e.EventType})
	}
	x.byType[place].sequences = append(x.byType[place].sequences, uint32(e.Sequence))
	if wakes {
		x.wakes.Insert(uint32(e.Sequence))
	}
}

// drop removes the event that was added last.
func (x *eventIndex) drop(e *event) {
	if e.ReplayKey != "" {
		delete(x.byReplayKey, e.ReplayKey)
	}
	if place, found := x.findType(e.EventType); found {
		t := &x.byType[place]
		if t.sequences = t.sequences[:len(t.sequences)-1]; len(t.sequences) == 0 {
			x.byType = slices.Delete(x.byType, place, place+1)
		}
	}
	x.wakes.Delete(uint32(e.Sequence))
}

func (x *eventIndex) findType(eventType string) (place int, found bool) {
	return slices.BinarySearchFunc(x.byType, eventType, func(t typeSequences, name string) int { return strings.Compare(t.eventType, name) })
}

// behind returns the sequence numbers of a type that are greater than after, in order. They are
// shared and must not be modified.
func (x *eventIndex) behind(eventType string, after uint64) []uint32 {
	place, found := x.findType(eventType)
	if !found {
		return nil
	}
	sequences := x.byType[place].sequences
	first, _ := slices.BinarySearchFunc(sequences, after, func(s uint32, after uint64) int {
		if uint64(s) <= after {
			return -1
		}
		return 1
	})
	return sequences[first:]
}

// withKey returns the event with a replay key, nil if there is none.
func (p *process) withKey(key string) *event {
	if p.index != nil {
		return p.index.byReplayKey[key]
	}
	for _, e := range p.events {
		if key != "" && e.ReplayKey == key {
			return e
		}
	}
	return nil
}

// ofType returns the first event of a type after a sequence number, or nil, and how many there are.
func (p *process) ofType(eventType string, after uint64) (first *event, count uint64) {
	if p.index != nil {
		sequences := p.index.behind(eventType, after)
		if len(sequences) > 0 {
			first = p.events[sequences[0]-1]
		}
		return first, uint64(len(sequences))
	}
	for _, e := range slices.Backward(p.events) {
		if e.Sequence > after && e.EventType == eventType {
			first = e
			count++
		}
	}
	return first, count
}

// LastPayload returns the payload of a process's newest event of a type, or nil.
func (v View) LastPayload(id, eventType string) registry.JSON {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return nil
	}
	if p.index != nil {
		if sequences := p.index.behind(eventType, 0); len(sequences) > 0 {
			return p.events[sequences[len(sequences)-1]-1].Payload
		}
		return nil
	}
	for _, e := range slices.Backward(p.events) {
		if e.EventType == eventType {
			return e.Payload
		}
	}
	return nil
}

// CountEventsThrough counts the events of a type up to and including a
// sequence. Spec 5.14.
func (v View) CountEventsThrough(id, eventType string, through uint64) (uint64, error) {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return 0, notFound(id)
	}
	_, all := p.ofType(eventType, 0)
	_, behind := p.ofType(eventType, through)
	return all - behind, nil
}

// EventsAfter returns a page of the events after a sequence number. See spec 5.13 and A15.
func (v View) EventsAfter(id string, after uint64, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	start := func(*process) eventPlace { return eventPlace{after: after, end: registry.MaxEventSequence} }
	return v.eventPage(id, request, listEvents, start, (*process).eventBehind)
}

// RecentEvents returns a page of the last limit events, oldest first. The first page fixes the end
// of the list, so later appends do not extend it. See spec 5.15 and A15.
func (v View) RecentEvents(id string, limit uint64, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	start := func(p *process) eventPlace {
		end := uint64(len(p.events))
		return eventPlace{after: end - min(limit, end), end: end}
	}
	return v.eventPage(id, request, listRecentEvents, start, (*process).eventBehind)
}

// WakeEventsAfter returns a page of the events after a sequence number that have an unacknowledged
// wake. See spec 5.16 and A15.
func (v View) WakeEventsAfter(id string, after uint64, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	start := func(*process) eventPlace { return eventPlace{after: after, end: registry.MaxEventSequence} }
	return v.eventPage(id, request, listWakeEvents, start, (*process).wakeBehind)
}

// eventPlace is a position in an event listing: after is the last sequence number already listed,
// and end the last one to list. life is the generation, or 0 for the current one.
type eventPlace struct{ life, after, end uint64 }

// eventBehind returns the next event of the log, nil at the end.
func (p *process) eventBehind(place eventPlace) *event {
	if place.after >= min(place.end, uint64(len(p.events))) {
		return nil
	}
	return p.events[place.after]
}

// wakeBehind returns the next event with a wake that is not acked, nil at the
// end.
func (p *process) wakeBehind(place eventPlace) *event {
	if place.after >= place.end {
		return nil
	}
	if p.index != nil {
		var next *event
		p.index.wakes.Ascend(uint32(place.after)+1, func(sequence uint32) bool {
			next = p.events[sequence-1]
			return false
		})
		return next
	}
	for _, e := range p.events[min(place.after, uint64(len(p.events))):] {
		if p.wakes(e) {
			return e
		}
	}
	return nil
}

// eventPage returns a page of an event listing. start gives the initial position, and next the
// first event after a position.
func (v View) eventPage(id string, request registry.PageRequest, list byte, start func(*process) eventPlace, next func(*process, eventPlace) *event) (registry.Page[registry.ProcessEvent], error) {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return registry.Page[registry.ProcessEvent]{}, notFound(id)
	}
	pager, err := newPager[registry.ProcessEvent](request, list)
	if err != nil {
		return pager.page, err
	}
	place := start(p)
	if request.Token != "" {
		if place.life, place.after, place.end, err = parseEventCursor(pager.after); err != nil {
			return pager.page, err
		}
	}
	if place.life != 0 || request.Token != "" {
		if p = v.state.inLife(id, place.life); p == nil {
			return pager.page, lifeEnded(id, "events")
		}
	}
	for e := next(p, place); e != nil; e = next(p, place) {
		if !pager.more(eventCursor(p.life, e.Sequence, place.end)) {
			break
		}
		if !pager.add(e.ProcessEvent, v.listedSize(e)) {
			break
		}
		place.after = e.Sequence
	}
	return pager.page, nil
}

// lifeEnded returns the error for a page token from another generation.
func lifeEnded(id, what string) error {
	return registry.Errorf(registry.CodeLifeEnded, registry.Fields{ProcessID: id},
		"the page token belongs to another generation of process `%s`, or to another process: list its %s from the start", id, what)
}

// size is about how many bytes an event takes on the wire.
func (e *event) size() int {
	size := 128 + len(e.EventType) + len(e.Payload) + len(e.ReplayKey)
	if t := e.Semantics.Terminal; t != nil {
		size += len(t.AwaitOutput.Value) + len(t.AwaitOutput.Raw) + len(t.AwaitOutput.Message)
	}
	if w := e.Semantics.Wake; w != nil {
		size += len(w.Input) + len(w.DedupeKey)
	}
	if e.By != nil {
		size += 32 + len(e.By.Name)
	}
	return size
}

// WatchEvents returns the next stored events of a watch without blocking. See spec 8.1.
//
// Errors: NotFound (the cursor names no generation and the process does not exist), LifeEnded (the
// cursor's generation is gone, or the cursor is at the end of a generation that has been
// continued), Unsupported (the next event has a large value).
func (v View) WatchEvents(watch registry.EventWatch) (registry.WatchedEvents, error) {
	present, ok := v.state.processes.Get(watch.ProcessID)
	p := present
	switch {
	case watch.After.Life == 0 && !ok:
		return registry.WatchedEvents{}, notFound(watch.ProcessID)
	case watch.After.Life == 0:
	case watch.EndOnly && watch.After.Sequence == 0:
		p = v.state.latestOf(watch.ProcessID, watch.After.Life)
	default:
		p = v.state.inLife(watch.ProcessID, watch.After.Life)
	}
	if p == nil || p != present && p.watched(watch) == nil {
		return registry.WatchedEvents{}, registry.Errorf(registry.CodeLifeEnded, registry.Fields{ProcessID: watch.ProcessID},
			"the watched generation of process `%s` is gone: the process was pruned, continued or restarted", watch.ProcessID)
	}
	// No change will wake a watch on an earlier generation, so it must keep reading until
	// LifeEnded.
	page := registry.WatchedEvents{Life: p.life, More: p != present}
	if watch.After.Life != 0 {
		page.Life = watch.After.Life // clients accept no other, even if the job has continued as new
	}
	bytes := 0
	for e := p.watched(watch); e != nil; e = p.watched(watch) {
		if len(page.Events) >= registry.WatchPageRows || bytes > 0 && bytes+e.size() > registry.WatchPageBytes {
			page.More = true
			break
		}
		if e.Large != nil && !watch.LargeValues {
			page.More = true
			if len(page.Events) == 0 {
				return registry.WatchedEvents{}, rules.LargeValueUnsupported(p.id)
			}
			break
		}
		page.Events = append(page.Events, e.ProcessEvent)
		bytes += e.size()
		watch.After.Sequence = e.Sequence
	}
	return page, nil
}

// watched returns the first matching event after the watch's cursor, or nil if there is none yet.
func (p *process) watched(watch registry.EventWatch) *event {
	after := watch.After.Sequence
	switch {
	case watch.EndOnly:
		if p.terminal == nil || p.terminal.Sequence <= after || watch.EventType != "" && watch.EventType != p.terminal.EventType {
			return nil
		}
		return p.terminal
	case watch.EventType != "":
		next, _ := p.ofType(watch.EventType, after)
		return next
	default:
		return p.eventBehind(eventPlace{after: after, end: registry.MaxEventSequence})
	}
}
