package journal

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file finds the calls that may have undone a job's work, as a refund does. A repair that resumed
// the job after such a call would ship an order that is no longer paid for. ADR 0065, spec 17.5.

// Unsafe explains why a repair needs an override.
type Unsafe struct {
	// Later names calls that may have undone or replaced work. It is empty if the journal may lack them.
	Later []string
	// From is set for a plain job, to the call from which it has to resume if nothing was undone.
	From string
	// Undos names the failed calls of a workflow that may be undos, and Handled its other failures that stay.
	Undos, Handled []string
}

// unsafeAfter returns nil if there are no such calls.
func (p *Plan) unsafeAfter(undos []*plannedCall) *Unsafe {
	if len(undos) == 0 {
		return nil
	}
	return &Unsafe{Later: namesOf(undos, (*plannedCall).hasEffect)}
}

// checkFrom rejects a cut that discards a possible undo, and keeps work that the undo may have reversed.
func (p *Plan) checkFrom(v verdict) *Unsafe {
	calls := p.calls()
	if !slices.ContainsFunc(calls, (*plannedCall).keepsWork) {
		return nil
	}
	follows := p.followers(calls, func(event *plannedEvent) bool { return !v.clears(event) })
	return p.unsafeAfter(slices.DeleteFunc(calls, func(call *plannedCall) bool {
		return !call.discarded || !follows[call] && !call.cleansUp(v)
	}))
}

// checkRerun rejects a rerun of a failure to which the workflow may have reacted.
func (p workflowPlan) checkRerun(v verdict) *Unsafe {
	named := func(event *plannedEvent) bool { return event.matched && event.discarded && !v.clears(event) }
	calls := p.calls()
	follows := p.followers(calls, named)
	// The turns after a cut are not compared with the code. So a deploy could resume another item of a map
	// that has cleaned up after an error of its own code, which is no input. Only that item's failure explains a cleanup.
	reacts := p.followers(calls, func(event *plannedEvent) bool {
		return event.afterCut && !v.clears(event) && len(itemsAround(event.Entry.Path)) > 0
	})
	undos := slices.DeleteFunc(calls, func(call *plannedCall) bool {
		return !follows[call] && !(call.latest.afterCut && call.cleansUp(v) && !reacts[call])
	})
	if len(undos) > 0 {
		return p.unsafeAfter(undos)
	}
	// An undo may have run while an interrupted call was open. Without a verdict, one may have been in flight.
	for i := range p.events {
		event := &p.events[i]
		if named(event) && event.isSetback() && (!v.exists() || event.pending() || event.Entry.Kind == KindInterrupted) {
			return new(Unsafe)
		}
	}
	return nil
}

// checkPending looks for what a rehearsal does not see: the outcomes that an earlier repair has kept, and
// that the workflow has not got since. One may be the reaction to a failure that is withdrawn now.
func (p workflowPlan) checkPending() *Unsafe {
	calls := p.calls()
	follows := p.followers(calls, func(event *plannedEvent) bool { return event.inherited && event.discarded })
	return p.unsafeAfter(slices.DeleteFunc(calls, func(call *plannedCall) bool {
		return !follows[call] || !call.latest.inherited || !call.latest.pending() || !call.keepsWork()
	}))
}

// checkUnrehearsed adds to the checks of a plain continue for a job that is no workflow. Its own code may have
// reacted to a failure without a call, and corrected code need not repeat a cleanup. Spec 21.4.
func (p workflowPlan) checkUnrehearsed(job *registry.ProcessRecord, unsafe *Unsafe) *Unsafe {
	outcomes := p.latestOutcomes()
	var causes []*plannedEvent
	for _, path := range causesOf(job.Status.AwaitOutput).Causes {
		if cause := outcomes[path]; cause != nil && cause.discarded {
			causes = append(causes, cause)
		}
	}
	first := slices.IndexFunc(p.events, func(event plannedEvent) bool {
		if len(causes) > 0 {
			return event.discarded && event.Entry.Failure()
		}
		return p.wasHandled(event)
	})
	unsafe = cmp.Or(unsafe, p.findCleanup(job, causes))
	// The cleanup of a cancellation that stays has been cut off, and its last step may have no entry.
	keepsCancellation := slices.ContainsFunc(p.events, func(event plannedEvent) bool {
		return event.Entry.Kind == KindCanceled && !event.discarded
	})
	if unsafe == nil && (keepsCancellation || len(causes) == 0 && first >= 0) {
		calls := p.calls()
		follows := p.followers(calls, func(*plannedEvent) bool { return true })
		unsafe = &Unsafe{Later: namesOf(calls, func(call *plannedCall) bool { return follows[call] })}
	}
	if unsafe != nil && first >= 0 && len(unsafe.Handled) == 0 {
		unsafe.From = p.events[first].label()
	}
	return unsafe
}

// wasHandled reports whether a job that has ended without a cause may have reacted to the event.
func (p *Plan) wasHandled(event plannedEvent) bool {
	if event.Entry.Kind == KindFailure { // a job that was canceled for its parent resumes with its failures
		return event.Sequence > p.stoppedAt && !(event.discarded && event.Entry.overBudget())
	}
	return event.Entry.Kind == KindInterrupted && !event.discarded
}

// undoesOwnError reports whether a call of a cleanup is open although nothing has failed. A continue
// discards the record of that call, so corrected code would not diverge.
func (p workflowPlan) undoesOwnError() bool {
	calls := p.calls()
	reacts := p.followers(calls, func(*plannedEvent) bool { return true })
	return slices.ContainsFunc(calls, func(call *plannedCall) bool {
		return call.inCleanup && !reacts[call] && p.journal.Outcome(call.start.Entry.Path) == nil
	})
}

// namesOnlyUndos reports whether a rerun names a failure in a cleanup, and no step or child outside one.
func (p workflowPlan) namesOnlyUndos() (found bool) {
	for _, call := range p.calls() {
		if !call.latest.matched || !call.hasEffect() {
			continue
		}
		if !call.inCleanup {
			return false
		}
		found = found || call.failed()
	}
	return found
}

// failedUndos names the failed calls of a cleanup. Otherwise, it names the last call if that has failed
// after another failure, since a rerun of the last call needs no override either.
func (p workflowPlan) failedUndos() []string {
	calls := p.calls()
	if names := namesOf(calls, func(call *plannedCall) bool { return call.inCleanup && call.failed() }); len(names) > 0 {
		return names
	}
	follows := p.followers(calls, func(*plannedEvent) bool { return true })
	return namesOf(calls[max(len(calls)-1, 0):], func(call *plannedCall) bool { return follows[call] && call.latest.Entry.Kind == KindFailure })
}

// hasEffect is false for a timer and a signal wait.
func (c *plannedCall) hasEffect() bool {
	e := c.start.Entry
	return e.HasEffect() || e.Kind == KindQuestion || e.Kind == KindInterrupted
}

// keepsWork includes signals and answers, since a payment may arrive as one.
func (c *plannedCall) keepsWork() bool {
	if c.start.Entry.Kind == KindSpawn {
		return !c.start.discarded
	}
	return !c.discarded && c.succeeded() && c.latest.Entry.Kind != KindFired
}

// cleansUp includes the obstacle of a verdict, which may be all that marks an undo of an older worker.
func (c *plannedCall) cleansUp(v verdict) bool {
	return c.hasEffect() && (c.inCleanup || c.start.Entry.Path == v.Obstacle)
}

// isSetback reports whether a job may react to the event with an undo or a fallback. A timer counts only
// if a rerun starts it over.
func (e *plannedEvent) isSetback() bool {
	entry := e.Entry
	stops := entry.Failure() || entry.isTimeout() || entry.Kind == KindCanceled || entry.Kind == KindFired && e.matched
	return stops && (!e.lostToCall || e.matched)
}

// followers returns the calls with an effect that follow one of the wanted setbacks, unless the two are in
// different items of a map.
func (p *Plan) followers(calls []*plannedCall, wanted func(*plannedEvent) bool) map[*plannedCall]bool {
	type moment struct {
		at   uint64
		path Path
		call *plannedCall // nil for a setback
	}
	var moments []moment
	outcomes := p.byPath(func(event *plannedEvent) bool { return event.Entry.place == keyOutcome })
	for _, call := range calls {
		if call.hasEffect() {
			moments = append(moments, moment{p.positionOf(call, outcomes), call.start.Entry.Path, call})
		}
	}
	gaveUp := p.turnsWithInterruptions()
	for i := range p.events {
		event := &p.events[i]
		switch {
		case !event.isSetback() || !wanted(event):
		case !p.workflow:
			moments = append(moments, moment{event.Sequence, event.Entry.Path, nil})
		// The path of a timeout has no item, but those of the calls that it gave up do.
		case event.turn > 0 && (event.matched || !event.Entry.isTimeout() || !gaveUp[event.turn]):
			moments = append(moments, moment{uint64(event.turn), event.Entry.Path, nil})
		}
	}
	// The sort is stable, so that a call precedes its own failure.
	slices.SortStableFunc(moments, func(a, b moment) int { return cmp.Compare(a.at, b.at) })
	follows, setbacks := make(map[*plannedCall]bool), make(scopeCounts)
	for _, m := range moments {
		if m.call == nil {
			setbacks.add(m.path)
		} else {
			follows[m.call] = setbacks.outsideOtherItems(m.path) > 0
		}
	}
	return follows
}

// positionOf returns the latest turn of a workflow, or sequence of a plain job, at which a call may have begun.
func (p *Plan) positionOf(call *plannedCall, outcomes map[Path]*plannedEvent) uint64 {
	switch {
	case p.workflow:
		return cmp.Or(uint64(call.latest.turn), math.MaxUint64)
	case call.start.Entry.named():
		return call.start.after(outcomes) + 1
	}
	return call.start.Sequence
}

// scopeCounts counts paths in all, under the empty path, and by the maps and items around them.
type scopeCounts map[Path]int

// itemsAround returns the scopes of a path that are named by an index, such as orders/3.
func itemsAround(path Path) (items []Path) {
	for scope := path.Parent(); scope != ""; scope = scope.Parent() {
		if strings.Trim(scope.Name(), "0123456789") == "" {
			items = append(items, scope)
		}
	}
	return items
}

// anyItem returns the key under which all items of an item's map are counted.
func anyItem(item Path) Path { return item.Parent() + "/" }

func (c scopeCounts) add(path Path) {
	c[""]++
	for _, item := range itemsAround(path) {
		c[item]++
		c[anyItem(item)]++
	}
}

// outsideOtherItems counts the paths that a call could react to, since one item does not undo another.
func (c scopeCounts) outsideOtherItems(path Path) int {
	count := c[""]
	for _, item := range itemsAround(path) {
		count -= c[anyItem(item)] - c[item]
	}
	return count
}
