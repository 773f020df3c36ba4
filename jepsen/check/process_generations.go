package check

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// ends reports whether an operation may have finished its process.
func ends(o *history.Op) bool {
	switch o.Call.(type) {
	case model.CompleteProcess, model.RequestProcessAbandon:
		return o.Outcome != history.Refused
	}
	return false
}

// prunes reports whether an operation may have pruned processes.
func prunes(o *history.Op) bool {
	_, is := o.Call.(model.PruneTerminalProcesses)
	return is && o.Outcome != history.Refused
}

// prunable returns the processes that may have been pruned, each with the first call that may have
// finished it, and the prune operations.
func prunable(ops []*history.Op) (ended map[string]*history.Op, pruned []*history.Op) {
	ended = make(map[string]*history.Op)
	var reachNs int64 // processes finished by later calls are not pruned
	for _, o := range ops {
		if prunes(o) {
			pruned = append(pruned, o)
			reachNs = max(reachNs, reach(o, ops))
		}
	}
	for _, o := range ops {
		if id, _ := processOf(o.Call); ends(o) && ended[id] == nil && o.InvokeNs < reachNs {
			ended[id] = o
		}
	}
	return ended, pruned
}

// reach returns the time after which a call that finishes a process is too late for this prune,
// because the prune had returned or the clock had reached its cutoff.
func reach(o *history.Op, ops []*history.Op) int64 {
	at := int64(math.MaxInt64)
	if o.Outcome == history.OK {
		at = o.ReturnNs
	}
	cutoffMs := o.Call.(model.PruneTerminalProcesses).CutoffMs
	for _, other := range ops {
		if other.Judged() && other.Info.ClockMs >= cutoffMs {
			at = min(at, other.ReturnNs)
		}
	}
	return at
}

// mayBePruned reports whether a process may have been pruned at any time.
func (v *view) mayBePruned(id string) bool { return v.ended[id] != nil }

// prunedBetween reports whether a process may have been pruned after from was invoked and before to
// returned.
func (v *view) prunedBetween(id string, from, to *history.Op) bool {
	return v.mayBePruned(id) && slices.ContainsFunc(v.pruned, func(p *history.Op) bool {
		return p.InvokeNs < to.ReturnNs && (p.Outcome == history.Unknown || p.ReturnNs > from.InvokeNs)
	})
}

// checkLives checks that no response about a generation contains events or leases of an earlier
// one. Generations are known from records. A write with a smaller revision than a generation's
// first belongs to an earlier generation.
func checkLives(v *view) (violations []Violation, checked, _ string) {
	lives := make(map[string][]uint64)
	for _, o := range v.judged {
		if r := o.Answer.Record; r != nil && !slices.Contains(lives[r.ID], r.Life) {
			lives[r.ID] = append(lives[r.ID], r.Life)
		}
	}
	count := 0
	for _, id := range slices.Sorted(maps.Keys(lives)) {
		slices.Sort(lives[id])
		count += len(lives[id])
	}
	l := &lifeOf{lives: lives, appended: make(map[string]*history.Op), granted: make(map[string]*history.Op)}
	for _, o := range v.judged { // in revision order
		if found := l.step(o); found != nil {
			violations = append(violations, *found)
		}
	}
	return violations, fmt.Sprintf("%d generations of %d processes", count, len(lives)), ""
}

// lifeOf tracks the generations of processes, and the writes to them.
type lifeOf struct {
	// lives has the sorted first revisions of each process's generations.
	lives map[string][]uint64
	// appended has acknowledged appends by payload, and granted has claims by lease token.
	appended, granted map[string]*history.Op
}

// at returns the latest generation that is known to have begun by a revision.
func (l *lifeOf) at(id string, revision uint64) uint64 {
	i, found := slices.BinarySearchFunc(l.lives[id], revision, cmp.Compare[uint64])
	if found {
		return revision
	}
	if i == 0 {
		return 0
	}
	return l.lives[id][i-1]
}

// step checks one response, and records the event or lease that its call wrote.
func (l *lifeOf) step(o *history.Op) *Violation {
	id, _ := processOf(o.Call)
	if o.Outcome != history.OK {
		return nil
	}
	life := l.at(id, o.Info.Revision)
	old := func(text string, by *history.Op) *Violation {
		found := violated(LivesAreApart, "%s at revision %d shows %s, which %s wrote at revision %d; a new generation began at revision %d",
			describe(o), o.Info.Revision, text, describe(by), by.Info.Revision, life).about(by, o)
		return &found
	}
	if r := o.Answer.Record; r != nil && r.Life < l.at(r.ID, o.Info.Revision) {
		found := violated(LivesAreApart, "%s at revision %d shows generation %d; a new generation began at revision %d",
			describe(o), o.Info.Revision, r.Life, l.at(r.ID, o.Info.Revision)).about(o)
		return &found
	}
	for _, e := range o.Answer.Events {
		if by := l.appended[string(e.Payload)]; by != nil && e.ProcessID == id && by.Info.Revision < life {
			return old(fmt.Sprintf("event %d, %s", e.Sequence, e.Payload), by)
		}
	}
	if lease := o.Answer.Lease; lease != nil {
		by := l.granted[lease.LeaseToken]
		if by != nil && by.Info.Revision < life {
			return old(fmt.Sprintf("the lease of %s", lease.Owner.IncarnationID), by)
		}
		if by == nil && grants(o) != nil {
			l.granted[lease.LeaseToken] = o
		}
	}
	if call, appends := o.Call.(model.AppendEvent); appends {
		if payload := string(call.Request.Payload); l.appended[payload] == nil {
			l.appended[payload] = o
		}
	}
	return nil
}
