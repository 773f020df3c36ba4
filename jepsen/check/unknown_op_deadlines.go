package check

import (
	"math"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

const (
	// lingersNs is how long an unknown operation may still take effect after its call has returned
	// and the faults of that time have been healed. By then no node starts a call that its client
	// has abandoned, and a log entry that the current leader lacks is never committed.
	lingersNs = 5e9
	// chainedNs is the longest gap between two faults that are treated as one.
	chainedNs = 500e6
)

// deadlinesOf maps the index of each unknown operation to the time by which it has taken effect, if
// it ever does.
func deadlinesOf(v *view) map[int]int64 {
	deadlines := make(map[int]int64)
	faults := faultTimes(v.Faults)
	for _, o := range v.unknown {
		at := o.ReturnNs
		if !o.Returned() {
			at = math.MaxInt64 - lingersNs
		}
		for _, f := range faults {
			if f.beginNs <= at+chainedNs && f.endNs > at {
				at = f.endNs
			}
		}
		deadlines[o.Index] = at + lingersNs
	}
	return deadlines
}

// faultTime is the interval of one fault, including recovery.
type faultTime struct{ beginNs, endNs int64 }

// faultTimes returns the intervals of the faults, ordered by start.
func faultTimes(faults []history.Fault) (times []faultTime) {
	at := make(map[int]int)
	for _, f := range faults {
		i, known := at[f.Number]
		if !known {
			i = len(times)
			at[f.Number] = i
			times = append(times, faultTime{f.AtNs, math.MaxInt64 - lingersNs})
		}
		if f.Phase == history.Recovered {
			times[i].endNs = f.AtNs
		}
	}
	return times
}

// over reports whether an unknown operation can have no further effect in a world. Either it would
// be a no-op in this state, or its deadline has passed: an operation invoked after the deadline
// returned at or before the world's revision.
func (r *replay) over(w *world, o *history.Op) bool {
	return r.called[min(w.state.Revision, r.last)] > r.deadlines[o.Index] || w.settled(r.view, o)
}

// open returns the unknown operations that a world has applied and that could otherwise still
// change it.
func (r *replay) open(w *world) (open []int) {
	for _, i := range w.used {
		if !r.over(w, r.view.byIndex[i]) {
			open = append(open, i)
		}
	}
	return open
}
