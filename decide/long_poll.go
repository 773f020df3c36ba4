package decide

import (
	"cmp"
	"container/list"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Waiting holds the calls that are long-polling for work. Each process that becomes ready wakes
// only the call that has waited longest, which avoids a thundering herd of idle workers. Calls that
// differ in what they can run wait in separate lists, and the first of each is woken, so that a call
// which may not take the process does not use up its wakeup. It is safe for concurrent use.
type Waiting struct {
	mu sync.Mutex
	// byKind and anyKind are in arrival order. A call for several kinds is in several lists.
	byKind  map[string]waitLists
	anyKind waitLists
	// arrivals numbers the calls.
	arrivals uint64
}

// waitLists has no empty lists.
type waitLists map[ability]*list.List

// ability is what decides which processes of a kind a call may take.
type ability struct {
	handlers                 rules.Handlers
	largeValues, derivesKeys bool
	language, withSuspect    string
}

// claimant is what the worker behind a call can run. It reaches [Waiting.Await] in the context.
type claimant struct {
	versions                 []registry.HandlerVersion
	workflows                []registry.WorkflowHandler
	language                 string
	largeValues, derivesKeys bool
	// withSuspect is the worker's ID if it is running a suspect. It can take another only when that very
	// one has finished, so it shares its wakeups with no other worker.
	withSuspect string
}

type claimantKey struct{}

func withClaimant(ctx context.Context, c claimant) context.Context {
	return context.WithValue(ctx, claimantKey{}, c)
}

func (c *claimant) ability(kind string) ability {
	return ability{rules.HandlersFor(c.versions, c.workflows, kind), c.largeValues, c.derivesKeys, c.language, c.withSuspect}
}

// waiter is one long-polling call.
type waiter struct {
	arrival  uint64
	woken    chan struct{}
	wokenFor string
	// invited means that it claims a process which is not ready yet.
	invited bool
	// places holds its list elements, and is nil once the waiter has been woken.
	places []place
}

type place struct {
	lists   waitLists
	ability ability
	element *list.Element
	kind    string
}

// Wake wakes one waiting call of each ability for each element of kinds.
func (w *Waiting) Wake(kinds []string) {
	if len(kinds) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, kind := range kinds {
		for _, first := range w.firsts(kind) {
			w.take(first, kind)
			close(first.woken)
		}
	}
}

// firsts returns, for each ability, the call that has waited longest for a kind.
func (w *Waiting) firsts(kind string) (firsts []*waiter) {
	ofKind, anyKind := w.byKind[kind], w.anyKind
	if rules.IsPermitTopic(kind) {
		anyKind = nil
	}
	for able, calls := range ofKind {
		first := front(calls)
		if ofAnyKind := anyKind[able]; ofAnyKind != nil && front(ofAnyKind).arrival < first.arrival {
			first = front(ofAnyKind)
		}
		firsts = append(firsts, first)
	}
	for able, calls := range anyKind {
		if ofKind[able] == nil {
			firsts = append(firsts, front(calls))
		}
	}
	return firsts
}

func front(calls *list.List) *waiter { return calls.Front().Value.(*waiter) }

// take removes a call that is about to be woken for a kind.
func (w *Waiting) take(call *waiter, kind string) {
	w.remove(call)
	call.wokenFor = kind
}

// Invite chooses a waiting call for a process of a kind that is about to be registered. It returns nil
// if no call is waiting. Otherwise the caller must call proceed, after which that call makes its claim
// without waiting for the process to be ready, so that the two can share a log entry.
func (w *Waiting) Invite(kind string) (proceed func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	firsts := w.firsts(kind)
	if len(firsts) == 0 {
		return nil
	}
	first := slices.MinFunc(firsts, func(a, b *waiter) int { return cmp.Compare(a.arrival, b.arrival) })
	w.take(first, kind)
	first.invited = true
	return func() { close(first.woken) }
}

// recheckInterval is how often a waiting call checks without being woken, because the call that was
// woken for a process may have been canceled before claiming it.
const recheckInterval = 2 * time.Second

// Await returns nil once done is true for the applied state, waitMs has elapsed, or ended is
// closed. It returns the context's error if the context is canceled first. The call is woken for
// the given kinds, or for all kinds if none is given. read must call its argument with the applied
// state.
func (w *Waiting) Await(ctx context.Context, kinds []string, waitMs uint64, ended <-chan struct{}, read func(func(fsm.View)), done func(fsm.View) bool) error {
	timeout := time.NewTimer(time.Duration(waitMs) * time.Millisecond)
	defer timeout.Stop()
	recheck := time.NewTicker(recheckInterval)
	defer recheck.Stop()
	isDone := func() (yes bool) {
		read(func(v fsm.View) { yes = done(v) })
		return yes
	}
	who, _ := ctx.Value(claimantKey{}).(claimant)
	for {
		// Enqueue before checking, so that no wakeup is lost in between.
		call := w.add(kinds, who)
		for waiting := true; waiting; {
			if isDone() {
				w.leave(call)
				return nil
			}
			select {
			case <-call.woken:
				waiting = false
			case <-recheck.C:
			case <-timeout.C:
				w.leave(call)
				return nil
			case <-ended:
				w.leave(call)
				return nil
			case <-ctx.Done():
				w.leave(call)
				return ctx.Err()
			}
		}
		// If another call claimed the work first, rejoin at the back of the queue.
		if call.invited || isDone() {
			return nil
		}
	}
}

func (w *Waiting) add(kinds []string, who claimant) *waiter {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byKind == nil {
		w.byKind, w.anyKind = make(map[string]waitLists), make(waitLists)
	}
	w.arrivals++
	call := &waiter{arrival: w.arrivals, woken: make(chan struct{})}
	if len(kinds) == 0 {
		call.join(w.anyKind, "", who.ability(""))
	}
	for _, kind := range kinds {
		if w.byKind[kind] == nil {
			w.byKind[kind] = make(waitLists)
		}
		call.join(w.byKind[kind], kind, who.ability(kind))
	}
	return call
}

func (call *waiter) join(lists waitLists, kind string, able ability) {
	if lists[able] == nil {
		lists[able] = list.New()
	}
	call.places = append(call.places, place{lists, able, lists[able].PushBack(call), kind})
}

func (w *Waiting) remove(call *waiter) {
	for _, p := range call.places {
		calls := p.lists[p.ability]
		calls.Remove(p.element)
		if calls.Len() == 0 {
			delete(p.lists, p.ability)
		}
		if len(w.byKind[p.kind]) == 0 {
			delete(w.byKind, p.kind)
		}
	}
	call.places = nil
}

// leave removes a call that has stopped waiting. If it was woken at the same moment, it passes the
// wakeup on, because the work is still there.
func (w *Waiting) leave(call *waiter) {
	w.mu.Lock()
	woken := call.places == nil
	w.remove(call)
	w.mu.Unlock()
	if woken {
		w.Wake([]string{call.wokenFor})
	}
}
