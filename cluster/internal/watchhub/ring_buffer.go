package watchhub

import (
	"sort"

	"github.com/holdfast-registry/holdfast/registry"
)

// windowChanges is the number of changes that a node buffers for change feeds. A single revision
// always fits: it touches at most the handle grants of one session and the processes that wake it.
// The buffer takes 35 MiB with the longest IDs, and a fifth of that with typical ones.
const windowChanges = 1 << 16

// window is a ring buffer of the most recent changes, in ascending order of revision.
type window struct {
	// ring grows to a length of limit. The change at position p is stored at p modulo limit;
	// positions count up from 0 and never wrap.
	ring  []registry.ProcessChange
	limit int
	// end is the position of the next change.
	end uint64
	// floor is the lowest revision after which the window holds every change.
	floor uint64
}

func newWindow(limit int) window { return window{limit: limit} }

// start returns the position of the oldest change in the window.
func (w *window) start() uint64 { return w.end - uint64(len(w.ring)) }

func (w *window) at(pos uint64) *registry.ProcessChange {
	return &w.ring[pos%uint64(w.limit)]
}

// add appends changes, overwriting the oldest ones once the window is full.
func (w *window) add(changes []registry.ProcessChange) {
	for i := range changes {
		if len(w.ring) < w.limit {
			w.ring = append(w.ring, changes[i])
		} else {
			old := w.at(w.end)
			w.floor = old.Revision
			*old = changes[i]
		}
		w.end++
	}
}

// reset empties the window, because the state was replaced by one at this revision and earlier
// changes are unknown.
func (w *window) reset(revision uint64) {
	// Skip to a position that no reader has reached, so that every reader notices the gap.
	w.end = (w.end/uint64(w.limit) + 2) * uint64(w.limit)
	w.ring = nil
	w.floor = revision
}

// after returns copies of the first changes after a revision. It stops at limit, but never splits a
// revision. The revision must not be below the floor.
func (w *window) after(revision uint64, limit int) []registry.ProcessChange {
	start := w.start()
	skip := sort.Search(len(w.ring), func(i int) bool { return w.at(start+uint64(i)).Revision > revision })
	var changes []registry.ProcessChange
	for pos := start + uint64(skip); pos < w.end; pos++ {
		c := w.at(pos)
		if len(changes) >= limit && c.Revision != changes[len(changes)-1].Revision {
			break
		}
		changes = append(changes, *c)
	}
	return changes
}

// from appends the process IDs of up to limit changes starting at pos, and returns the position
// after them. complete is false if changes from pos on have been overwritten.
func (w *window) from(ids []string, pos uint64, limit int) (_ []string, next uint64, complete bool) {
	if pos < w.start() {
		return ids, w.end, false
	}
	next = min(w.end, pos+uint64(limit))
	for ; pos < next; pos++ {
		ids = append(ids, w.at(pos).ProcessID)
	}
	return ids, next, true
}
