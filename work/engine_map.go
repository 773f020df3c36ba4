package work

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

func (r *plainRun) runMap(ctx context.Context, name string, count, limit int, itemAt func(int) mapCall) error {
	errs := make([]error, count)
	outer := Scope(ctx, name)
	slots := r.openSlots(outer, limit)
	defer slots.close()
	var running sync.WaitGroup
	for i := range count {
		item := itemAt(i)
		inner := scopeOf(Scope(outer, strconv.Itoa(i)))
		slot := slots.acquire()
		if slot == nil {
			break
		}
		inner.item = slot
		ctx := context.WithValue(outer, scopeKey{}, inner)
		if errs[i] = r.mayProceedIn(ctx); errs[i] != nil {
			slots.release(slot, errs[i])
			break
		}
		running.Go(func() {
			errs[i] = errGoexit // stays only if fn does not return
			defer func() {
				if panicked := recover(); panicked != nil {
					errs[i] = panicError(panicked)
				}
				slots.release(slot, errs[i])
			}()
			errs[i] = item.run(ctx)
			probeError(errs[i])
			if errs[i] == nil || len(stepErrorPaths(errs[i])) > 0 {
				slots.step.pass.joinLines(inner.path)
			}
		})
	}
	running.Wait()
	all := errors.Join(errs...)
	if all == nil {
		return nil
	}
	// The handler must not react to a failure before all items have run.
	if errors.Is(all, ErrWaiting) {
		r.logIgnored(all)
		return ErrWaiting
	}
	if stop := r.mayProceedIn(outer); stop != nil {
		return stop
	}
	first := firstError(errs)
	if len(stepErrorPaths(first)) == 0 {
		return first
	}
	// The mark precedes those of inner maps, because the list may be cut.
	mark := slots.scope.Child(journal.MapMark)
	return &mapError{first, slices.Insert(stepErrorPaths(all), 0, mark)}
}

// mayProceedIn is mayProceed for the scope of ctx. Skipping a scope skips its calls, so it too must wake a
// suspended job, and keep the steps around it from being recorded.
func (r *plainRun) mayProceedIn(ctx context.Context) error {
	r.Journal.Lock()
	defer r.Journal.Unlock()
	s := plainScopeOf(ctx)
	step := cmp.Or(s.step, &r.pass.root)
	c := step.newCall(deprecatedCall)
	return c.mayProceed(string(s.path))
}

// mapSlots decides when the items of a Map start. The journal's lock guards it. Spec 9.12.
//
// An item that has failed outside its steps has left its slot to the later ones. If it gets further in a
// strict replay, it has to wait for their recorded calls, so they start beyond the limit.
type mapSlots struct {
	step  *stepRun
	scope journal.Path
	// outer is the item of the same function that has called Map, or nil.
	outer          *mapItem
	limit, started int
	running        map[*mapItem]bool
	// held counts the running items with a new call that is held.
	held int
	// waiting counts the items that have returned ErrWaiting. They keep their slots, or the next item would
	// look like a late call.
	waiting int
	wake    chan struct{}
}

// mapItem is an item that has started.
type mapItem struct {
	slots *mapSlots
	// calls counts its calls in progress, and position is that of the latest one in the trace.
	calls, position int
	held            bool
}

// openSlots returns the slots of a Map with the scope of ctx. The caller must close them.
func (r *plainRun) openSlots(ctx context.Context, limit int) *mapSlots {
	r.Journal.Lock()
	defer r.Journal.Unlock()
	s := plainScopeOf(ctx)
	if s.step == nil || s.step.pass.run != r {
		s.step, s.item = &r.pass.root, nil
	}
	m := &mapSlots{step: s.step, scope: s.path, outer: s.item, limit: limit, running: make(map[*mapItem]bool), wake: make(chan struct{}, 1)}
	m.step.maps = append(m.step.maps, m)
	return m
}

func (m *mapSlots) close() {
	j := &m.step.pass.run.Journal
	j.Lock()
	defer j.Unlock()
	m.step.maps = slices.DeleteFunc(m.step.maps, func(other *mapSlots) bool { return other == m })
	if m.outer != nil && m.outer.calls == 0 && m.outer.slots.running[m.outer] {
		m.step.beginReaction(reactor{item: m.outer})
	}
}

// acquire returns when the next item may start. It returns nil if waiting items have all slots.
func (m *mapSlots) acquire() *mapItem {
	j := &m.step.pass.run.Journal
	j.Lock()
	defer j.Unlock()
	for len(m.running)+m.waiting >= m.limit && !m.stalled() {
		if len(m.running) == 0 {
			return nil
		}
		j.Unlocked(func() { <-m.wake })
	}
	item := &mapItem{slots: m}
	m.running[item] = true
	m.started++
	m.step.beginReaction(reactor{item: item})
	return item
}

// release is called when an item has returned err.
func (m *mapSlots) release(item *mapItem, err error) {
	waiting := errors.Is(err, ErrWaiting)
	j := &m.step.pass.run.Journal
	j.Lock()
	defer j.Unlock()
	if m.held > 0 {
		m.step.pass.notify()
	}
	item.setHeld(false)
	delete(m.running, item)
	if waiting {
		m.waiting++
	}
	m.step.endReaction(reactor{item: item})
	m.signal()
}

func (m *mapSlots) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// stalled reports whether a strict replay waits for an item that has not started, and no slot can become free:
// all items are in calls, and one of those comes after the missing call.
func (m *mapSlots) stalled() bool {
	order := m.step.order
	if order == nil || !m.step.pass.strict() {
		return false
	}
	gap := order.Gap(order.End())
	if gap == nil || !gap.Strict || !m.isUnstarted(gap.Path) {
		return false
	}
	ahead := false
	for item := range m.running {
		if item.calls == 0 {
			return false
		}
		ahead = ahead || item.position > gap.Position
	}
	return ahead
}

// isUnstarted reports whether a path belongs to an item that has not started.
func (m *mapSlots) isUnstarted(path journal.Path) bool {
	inner, inside := strings.CutPrefix(string(path), string(m.scope)+"/")
	name, _, _ := strings.Cut(inner, "/")
	index, err := strconv.Atoi(name)
	return inside && err == nil && index >= m.started
}

// wakeStalledMaps is called while a call of the function waits for a missing event.
func (s *stepRun) wakeStalledMaps() {
	for _, m := range s.maps {
		if m.stalled() {
			m.signal()
		}
	}
}

// chain yields the item, if it is not nil, and then those around it.
func (i *mapItem) chain(yield func(*mapItem) bool) {
	for i != nil && yield(i) {
		i = i.slots.outer
	}
}

func (i *mapItem) setHeld(held bool) {
	if i.held == held || !i.slots.running[i] {
		return
	}
	i.held = held
	if held {
		i.slots.held++
	} else {
		i.slots.held--
	}
}

// hasSlot reports whether the item and those around it can resume within the limits of their maps.
func (i *mapItem) hasSlot() bool {
	for item := range i.chain {
		if m := item.slots; item.held && len(m.running)-m.held >= m.limit {
			return false
		}
	}
	return true
}

// resume ends their hold.
func (i *mapItem) resume() {
	for item := range i.chain {
		item.setHeld(false)
	}
}
