package decide

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
)

// Waiting holds the calls that are long-polling for work. Each process that becomes ready wakes
// only the call that has waited longest, which avoids a thundering herd of idle workers. It is safe
// for concurrent use.
type Waiting struct {
	mu sync.Mutex
	// byKind and anyKind are in arrival order. A call for several kinds is in several lists.
	byKind  map[string]*list.List
	anyKind list.List
	// arrivals numbers the calls.
	arrivals uint64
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
	list    *list.List
	element *list.Element
	kind    string
}

// Wake wakes one waiting call, if there is one, for each element of kinds.
func (w *Waiting) Wake(kinds []string) {
	if len(kinds) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, kind := range kinds {
		if first := w.takeFirst(kind); first != nil {
			close(first.woken)
		}
	}
}

// takeFirst removes and returns the call that has waited longest for a kind, or nil.
func (w *Waiting) takeFirst(kind string) (first *waiter) {
	if ofKind := w.byKind[kind]; ofKind != nil {
		first = ofKind.Front().Value.(*waiter)
	}
	if front := w.anyKind.Front(); front != nil {
		if ofAnyKind := front.Value.(*waiter); first == nil || ofAnyKind.arrival < first.arrival {
			first = ofAnyKind
		}
	}
	if first != nil {
		w.remove(first)
		first.wokenFor = kind
	}
	return first
}

// Invite chooses a waiting call for a process of a kind that is about to be registered. It returns nil
// if no call is waiting. Otherwise the caller must call proceed, after which that call makes its claim
// without waiting for the process to be ready, so that the two can share a log entry.
func (w *Waiting) Invite(kind string) (proceed func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	first := w.takeFirst(kind)
	if first == nil {
		return nil
	}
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
	for {
		// Enqueue before checking, so that no wakeup is lost in between.
		call := w.add(kinds)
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

func (w *Waiting) add(kinds []string) *waiter {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.arrivals++
	call := &waiter{arrival: w.arrivals, woken: make(chan struct{})}
	if len(kinds) == 0 {
		call.places = []place{{list: &w.anyKind, element: w.anyKind.PushBack(call)}}
		return call
	}
	if w.byKind == nil {
		w.byKind = make(map[string]*list.List)
	}
	for _, kind := range kinds {
		ofKind := w.byKind[kind]
		if ofKind == nil {
			ofKind = list.New()
			w.byKind[kind] = ofKind
		}
		call.places = append(call.places, place{ofKind, ofKind.PushBack(call), kind})
	}
	return call
}

func (w *Waiting) remove(call *waiter) {
	for _, p := range call.places {
		p.list.Remove(p.element)
		if p.list != &w.anyKind && p.list.Len() == 0 {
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
