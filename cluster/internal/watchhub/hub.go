package watchhub

import (
	"sync"
	"sync/atomic"

	"github.com/holdfast-registry/holdfast/registry"
)

// Hub distributes the changes of applied entries to watchers. It is safe for concurrent use.
type Hub struct {
	mu     sync.Mutex
	window window
	// more is closed on the next change. It is nil while no feed is waiting.
	more chan struct{}

	// news signals Run that the window has new changes.
	news      chan struct{}
	followers followers
}

// New returns an empty hub. Followers are woken only while [Hub.Run] is running.
func New() *Hub { return newHub(windowChanges) }

func newHub(limit int) *Hub {
	return &Hub{window: newWindow(limit), news: make(chan struct{}, 1), followers: followers{byProcess: make(map[string]*follower)}}
}

// Publish adds the changes of an applied entry. It never blocks on a watcher.
func (h *Hub) Publish(changes []registry.ProcessChange) {
	if len(changes) > 0 {
		h.update(func() { h.window.add(changes) })
	}
}

// Reset discards all buffered changes and wakes every watcher. It is called when the state has been
// replaced by one at the given revision.
func (h *Hub) Reset(revision uint64) {
	h.update(func() { h.window.reset(revision) })
}

func (h *Hub) update(change func()) {
	h.mu.Lock()
	change()
	if h.more != nil {
		close(h.more)
		h.more = nil
	}
	h.mu.Unlock()
	select {
	case h.news <- struct{}{}:
	default:
	}
}

// After returns the next page of changes after a revision. If there are none, it returns a channel
// that is closed when there may be some. kept is false if the buffer does not reach back to that
// revision.
func (h *Hub) After(revision uint64) (changes []registry.ProcessChange, more <-chan struct{}, kept bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if revision < h.window.floor {
		return nil, nil, false
	}
	if changes = h.window.after(revision, registry.WatchPageRows); len(changes) > 0 {
		return changes, nil, true
	}
	if h.more == nil {
		h.more = make(chan struct{})
	}
	return nil, h.more, true
}

// Follow calls wake whenever the process may have changed, until unfollow is called. One more call
// may overlap with unfollow. wake must not block or call back into the hub.
func (h *Hub) Follow(processID string, wake func()) (unfollow func()) {
	return h.followers.follow(processID, wake)
}

// Wake wakes the followers of processes that have no change to publish.
func (h *Hub) Wake(processIDs []string) { h.followers.wake(processIDs) }

// wakeBatch is the number of changes that Run reads each time it takes the lock.
const wakeBatch = 1024

// Run wakes followers until closing is closed. Publishers do not wait for it: if it falls behind by
// more than the buffer holds, it wakes all followers.
func (h *Hub) Run(closing <-chan struct{}) {
	var pos uint64
	ids := make([]string, 0, wakeBatch)
	for {
		select {
		case <-closing:
			return
		case <-h.news:
		}
		for {
			var complete bool
			h.mu.Lock()
			ids, pos, complete = h.window.from(ids[:0], pos, wakeBatch)
			h.mu.Unlock()
			if !complete {
				h.followers.wakeAll()
			}
			if len(ids) == 0 {
				break
			}
			h.followers.wake(ids)
		}
		clear(ids[:cap(ids)])
	}
}

// followers are the watchers of individual processes.
type followers struct {
	count     atomic.Int64
	mu        sync.Mutex
	byProcess map[string]*follower
}

// follower is an element of the circular list of a process's watchers.
type follower struct {
	processID  string
	wake       func()
	prev, next *follower
}

// follow implements [Hub.Follow].
func (f *followers) follow(processID string, wake func()) (unfollow func()) {
	added := &follower{processID: processID, wake: wake}
	f.mu.Lock()
	defer f.mu.Unlock()
	if first := f.byProcess[processID]; first == nil {
		added.prev, added.next = added, added
		f.byProcess[processID] = added
	} else {
		added.prev, added.next = first.prev, first
		added.prev.next, added.next.prev = added, added
	}
	f.count.Add(1)
	return func() { f.remove(added) }
}

func (f *followers) remove(gone *follower) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if gone.next == nil {
		return
	}
	if gone.next == gone {
		delete(f.byProcess, gone.processID)
	} else {
		gone.prev.next, gone.next.prev = gone.next, gone.prev
		if f.byProcess[gone.processID] == gone {
			f.byProcess[gone.processID] = gone.next
		}
	}
	gone.prev, gone.next = nil, nil
	f.count.Add(-1)
}

func (f *followers) wake(processIDs []string) {
	if len(processIDs) == 0 || f.count.Load() == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range processIDs {
		f.wakeRing(f.byProcess[id])
	}
}

func (f *followers) wakeAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, first := range f.byProcess {
		f.wakeRing(first)
	}
}

func (f *followers) wakeRing(first *follower) {
	for at := first; at != nil; at = at.next {
		at.wake()
		if at.next == first {
			return
		}
	}
}
