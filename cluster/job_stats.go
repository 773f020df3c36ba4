package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	minuteMs        = 60 * 1000
	activityMinutes = registry.MaxActivityMs / minuteMs
	// sampleDelay is the delay between an entry and the next count of waiting processes.
	sampleDelay = time.Second
)

// activity holds the job statistics of the last few hours by kind and minute, in at most 2 MB.
// Every node counts the entries that it applies, so a new leader has them too. Spec 5.50.
type activity struct {
	mu      sync.Mutex
	sinceMs uint64
	kinds   map[string]*kindActivity
	others  kindActivity
	// sampling is set while a count of waiting processes is pending. clockMs is the time of the
	// last entry.
	sampling bool
	clockMs  uint64
	// sweptIn is the last minute in which idle kinds were evicted.
	sweptIn uint64
}

// kindActivity is a ring buffer with one tally per minute.
type kindActivity struct {
	minutes [activityMinutes]tally
	// last is the newest minute that has a tally, and waiting the last count.
	last, waiting uint64
}

type tally struct {
	submitted, ended, failed, waiting uint64
	// started is the number of finished processes whose wait and run times are summed.
	started, waitedMs, ranMs    uint64
	longestWaitMs, longestRunMs uint64
}

// at returns the tally of a minute. Minutes without entries have the count of the minute before.
func (k *kindActivity) at(minute uint64) *tally {
	if minute < k.last { // the clock was set back
		*k = kindActivity{waiting: k.waiting}
	}
	for m := max(k.last+1, minute-min(minute, activityMinutes-1)); m <= minute; m++ {
		k.minutes[m%activityMinutes] = tally{waiting: k.waiting}
	}
	k.last = minute
	return &k.minutes[minute%activityMinutes]
}

// of returns the statistics of a kind. If the table is full, it evicts kinds that were idle for the
// whole period, and otherwise returns the shared bucket for other kinds.
func (a *activity) of(kind string, minute uint64) *kindActivity {
	if k := a.kinds[kind]; k != nil {
		return k
	}
	if len(a.kinds) == registry.MaxActivityKinds && a.sweptIn != minute {
		a.sweptIn = minute
		maps.DeleteFunc(a.kinds, func(_ string, k *kindActivity) bool { k.at(minute); return k.minutes == [activityMinutes]tally{} })
	}
	if len(a.kinds) == registry.MaxActivityKinds {
		return &a.others
	}
	if a.kinds == nil {
		a.kinds = make(map[string]*kindActivity)
	}
	a.kinds[kind] = new(kindActivity)
	return a.kinds[kind]
}

// forget discards the statistics after a snapshot is installed, since its entries were not counted.
func (a *activity) forget() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sinceMs, a.kinds, a.others = 0, nil, kindActivity{}
}

// count is called after each entry.
func (a *activity) count(machine *fsm.Machine, entry *fsm.EntryResult) {
	// A node that replays its log passes many minutes before its timer fires.
	if a.overdue(entry.ClockMs) {
		machine.Read(a.sample)
	}
	if a.applied(entry.ClockMs, entry.Milestones) {
		time.AfterFunc(sampleDelay, func() { machine.Read(a.sample) })
	}
}

// overdue reports whether a minute has passed without a count of its waiting processes.
func (a *activity) overdue(clockMs uint64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sampling && clockMs/minuteMs > a.clockMs/minuteMs
}

// applied returns true if sample has to be called after sampleDelay.
func (a *activity) applied(clockMs uint64, milestones []fsm.Milestone) (sample bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sinceMs, a.clockMs = min(cmp.Or(a.sinceMs, clockMs), clockMs), clockMs
	for _, m := range milestones {
		a.of(m.Kind, clockMs/minuteMs).at(clockMs / minuteMs).add(tallyOf(m))
	}
	sample, a.sampling = !a.sampling, true
	return sample
}

func tallyOf(m fsm.Milestone) tally {
	if !m.State.Terminal() {
		return tally{submitted: 1}
	}
	t := tally{ended: 1}
	if m.State == registry.StateFailed || m.State == registry.StateAbandoned {
		t.failed = 1
	}
	if m.Started {
		t.started, t.waitedMs, t.longestWaitMs, t.ranMs, t.longestRunMs = 1, m.WaitedMs, m.WaitedMs, m.RanMs, m.RanMs
	}
	return t
}

// add sums everything except waiting, which is a gauge.
func (t *tally) add(more tally) {
	t.submitted, t.ended, t.failed = t.submitted+more.submitted, t.ended+more.ended, t.failed+more.failed
	t.started, t.waitedMs, t.ranMs = t.started+more.started, t.waitedMs+more.waitedMs, t.ranMs+more.ranMs
	t.longestWaitMs, t.longestRunMs = max(t.longestWaitMs, more.longestWaitMs), max(t.longestRunMs, more.longestRunMs)
}

// sample counts the waiting processes for the minute of the last entry that was counted.
func (a *activity) sample(v fsm.View) {
	a.setWaiting(v.WorkCounts(registry.MaxWorkCounts, func(string) bool { return true }))
}

func (a *activity) setWaiting(counts []registry.WorkCount) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.sampling = false
	minute, waiting := a.clockMs/minuteMs, make(map[*kindActivity]uint64)
	for _, c := range counts {
		waiting[a.of(c.Kind, minute)] += c.Ready + c.Waiting
	}
	for _, k := range append(slices.Collect(maps.Values(a.kinds)), &a.others) {
		k.at(minute).waiting = waiting[k]
		k.waiting = waiting[k]
	}
}

// read returns the points up to nowMs. Steps begin at whole multiples of their length, so a point
// keeps its figures from one read to the next.
func (a *activity) read(nowMs, spanMs uint64, caller *registry.Caller) registry.Activity {
	a.mu.Lock()
	defer a.mu.Unlock()
	minutes := (spanMs + minuteMs - 1) / minuteMs
	step := (minutes + registry.MaxActivityPoints - 1) / registry.MaxActivityPoints
	count, now := (minutes+step-1)/step, nowMs/minuteMs
	first := (now/step + 1 - min(count, now/step+1)) * step
	result := registry.Activity{StepMs: step * minuteMs, KnownSinceMs: a.sinceMs}
	add := func(of registry.KindActivity, k *kindActivity) {
		if of.Points = k.points(first, now, step); of.Points != nil {
			result.Kinds = append(result.Kinds, of)
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(a.kinds)) {
		if caller == nil || caller.MayUse(kind) {
			add(registry.KindActivity{Kind: kind}, a.kinds[kind])
		}
	}
	if !caller.Restricted() {
		add(registry.KindActivity{Others: true}, &a.others)
	}
	return result
}

// points returns nil if all of them are empty.
func (k *kindActivity) points(first, now, step uint64) (points []registry.ActivityPoint) {
	empty := true
	for from := first; from <= now; from += step {
		var sum tally
		for minute := from; minute < from+step && minute <= now; minute++ {
			if t := k.minutes[minute%activityMinutes]; minute > k.last {
				sum.waiting = k.waiting
			} else if minute+activityMinutes > k.last {
				sum.add(t)
				sum.waiting = t.waiting
			}
		}
		empty = empty && sum == tally{}
		points = append(points, registry.ActivityPoint{
			AtMs: from * minuteMs, Submitted: sum.submitted, Ended: sum.ended, Failed: sum.failed, Waiting: sum.waiting,
			MeanWaitMs: sum.waitedMs / max(1, sum.started), LongestWaitMs: sum.longestWaitMs, MeanRunMs: sum.ranMs / max(1, sum.started), LongestRunMs: sum.longestRunMs,
		})
	}
	if empty {
		return nil
	}
	return points
}

var _ registry.Activities = (*Node)(nil)

// Activity implements [registry.Activities].
func (n *Node) Activity(ctx context.Context, spanMs uint64) (registry.Activity, error) {
	if spanMs > registry.MaxActivityMs {
		return registry.Activity{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "span_ms"},
			"span_ms is %d, but a node retains only %d ms of activity: use its metrics for older data", spanMs, registry.MaxActivityMs)
	}
	var clockMs uint64
	if err := n.Read(ctx, func(v fsm.View) { clockMs = v.Position().ClockMs; n.replica.activity.sample(v) }); err != nil {
		return registry.Activity{}, err
	}
	// The state's clock does not advance while there are no writes.
	return n.replica.activity.read(max(clockMs, n.NowMs()), cmp.Or(spanMs, registry.MaxActivityMs), registry.OptionsFrom(ctx).Caller), nil
}
