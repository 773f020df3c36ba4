package check

import (
	"math"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

const (
	// lingersNs is how long an unknown operation may still happen after its call returned and
	// the faults of that time were over. After that a node begins no call for which nobody
	// waits, and a log entry that the present leader lacks is never committed.
	lingersNs = 5e9
	// chainedNs is the longest pause between two faults that count as one.
	chainedNs = 500e6
)

// deadlinesOf returns, by the index of each unknown operation, the time after which it has
// happened or never will.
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

// faultTime is the time of one fault, its recovery included.
type faultTime struct{ beginNs, endNs int64 }

// faultTimes are the faults in the order in which they began.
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

// over tells whether an unknown operation can no longer change anything in a world. Either it
// would do nothing in this state. Or its deadline is over: an operation that was called after
// it has been answered at the revision of the world, or at an earlier one.
func (r *replay) over(w *world, o *history.Op) bool {
	return r.called[min(w.state.Revision, r.last)] > r.deadlines[o.Index] || w.settled(r.view, o)
}

// open returns the unknown operations that have happened in a world, and could change it if
// they had not.
func (r *replay) open(w *world) (open []int) {
	for _, i := range w.used {
		if !r.over(w, r.view.byIndex[i]) {
			open = append(open, i)
		}
	}
	return open
}
