package check

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// limits replays the writes of the callers in the order of the log, and counts their live leases
// itself. Revisions and lease time decide, so slow machines and wrong clocks change nothing. Spec A31.
type limits struct {
	view   *view
	set    map[registry.LimitTarget]*history.LimitChange
	paused map[registry.LimitTarget]bool
	// starts has the lease times from which the grants under each key's rate limit count.
	starts map[string][]uint64
	// queue has the jobs that have not ended, in the order in which they are to be handed out.
	queue []*keyedJob
	// now is the write that is being replayed.
	now history.LimitWrite
	// metFull, metRate and metPause count how often a claim had to pass over a job.
	metFull, metRate, metPause int
	writes, grants             int
	// metLow counts the claims that a low headroom left short.
	metLow int
	// metReserved counts the deviations from queue order that only a reservation explains.
	metReserved int
	// position counts registrations and grants, and so stands in for their revisions.
	position int
	// turns has the position of each round-robin key's last turn, and recent each key's history.
	turns  map[string]int
	recent map[string][]pastGrant
	found  []Violation
}

// keyedJob is a job with its last lease.
type keyedJob struct {
	history.KeyedJob
	token, endMs uint64
	// age is the position of its registration.
	age int
	// starved means that it may have a reservation.
	starved bool
}

func checkLimits(v *view) (violations []Violation, checked, undecided string) {
	l := replayLimits(v)
	l.judgeWaits(v)
	checked = fmt.Sprintf("%d of %d writes, %d dispatches; jobs were throttled %d times by concurrency limits, %d times by rates and %d times by pauses; %d deviations for reservations",
		l.writes, len(v.LimitWrites), l.grants, l.metFull, l.metRate, l.metPause, l.metReserved)
	if len(v.Fills) > 0 {
		checked += fmt.Sprintf("; a low headroom left %d claims short", l.metLow)
	}
	if l.metFull == 0 || l.metPause == 0 {
		checked, undecided = v.untested("the run lacks a job throttled by a full key, or one throttled by a pause")
	}
	return l.found, checked, undecided
}

// LimitSituations returns how often a rate limit throttled a job, and how often a claim deviated
// from queue order for a reservation. Only a replay can tell.
func LimitSituations(h *history.History) (rateFull, reserved int) {
	l := replayLimits(&view{History: h})
	return l.metRate, l.metReserved
}

func replayLimits(v *view) *limits {
	l := &limits{
		view: v, set: make(map[registry.LimitTarget]*history.LimitChange), paused: make(map[registry.LimitTarget]bool),
		starts: make(map[string][]uint64), turns: make(map[string]int), recent: make(map[string][]pastGrant),
	}
	// Neither a change nor a claim without grants makes a revision, so two in one entry have no
	// known order.
	changed := make(map[[2]uint64]bool)
	for _, w := range v.LimitWrites {
		if w.Change != nil {
			changed[[2]uint64{w.Revision, w.LeaseTimeMs}] = true
		}
	}
	writes := certainWrites(v.LimitWrites)
	for _, w := range writes {
		if makesRevision(w) || w.Claim == nil || !changed[[2]uint64{w.Revision, w.LeaseTimeMs}] {
			l.replay(w)
			l.markStarved()
		}
	}
	l.writes = len(writes)
	return l
}

// untested is the verdict on a run that never used a feature. A complete run with Go workers of
// jobs has to use each.
func (v *view) untested(why string) (checked, undecided string) {
	if len(v.Lives) > 0 && len(v.SDK.Reports) == 0 && !v.options.Locks && v.options.Complete {
		undecided = why + "; try a longer --time"
	}
	return "nothing: " + why, undecided
}

// certainWrites returns the writes in the order of the log, as far as no unknown write can be
// among them.
func certainWrites(all []history.LimitWrite) (writes []history.LimitWrite) {
	unknownNs := int64(math.MaxInt64)
	for _, w := range all {
		if w.Unknown == "" {
			writes = append(writes, w)
		} else {
			unknownNs = min(unknownNs, w.InvokeNs)
		}
	}
	rank := func(w history.LimitWrite) int64 {
		if makesRevision(w) {
			return -1
		}
		return w.InvokeNs // one operator makes all changes, one after the other
	}
	slices.SortFunc(writes, func(a, b history.LimitWrite) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.LeaseTimeMs, b.LeaseTimeMs), cmp.Compare(rank(a), rank(b)))
	})
	if i := slices.IndexFunc(writes, func(w history.LimitWrite) bool { return w.ReturnNs >= unknownNs }); i >= 0 {
		return writes[:i]
	}
	return writes
}

// makesRevision is also true for the release of a lost lease, whose place does not matter.
func makesRevision(w history.LimitWrite) bool {
	return w.Change == nil && (w.Claim == nil || len(w.Claim.Grants) > 0)
}

// judgeWaits finds claims that hung. Only time counts in which other clients were served.
func (l *limits) judgeWaits(v *view) {
	calms := v.calms()
	for _, l.now = range v.LimitWrites {
		var waitedNs int64
		for _, c := range calms {
			waitedNs += max(0, min(c.toNs, l.now.ReturnNs)-max(c.fromNs, l.now.InvokeNs))
		}
		if l.now.Claim != nil && waitedNs > foundWithinNs {
			l.violated(RoomIsUsed, "a claim got no response for %.1f fault-free seconds", ms(waitedNs)/1e3)
		}
	}
}

// violated keeps the first violation of each sentence: later ones mostly follow from it.
func (l *limits) violated(sentence Sentence, format string, args ...any) {
	if !slices.ContainsFunc(l.found, func(v Violation) bool { return v.Sentence == sentence }) {
		l.found = append(l.found, Violation{Sentence: sentence, Detail: fmt.Sprintf(format, args...) + ": " + jsonText(l.now), AtNs: l.now.ReturnNs})
	}
}

func (l *limits) replay(w history.LimitWrite) {
	l.now = w
	switch {
	case w.Change != nil && w.Change.Paused != nil:
		l.paused[w.Change.Target] = *w.Change.Paused
	case w.Change != nil && w.Change.Running == nil:
		delete(l.set, w.Change.Target)
	case w.Change != nil:
		l.set[w.Change.Target] = w.Change
	case w.Release != nil:
		if i := l.index(w.Release.Job); i >= 0 && w.Release.Done {
			l.queue = slices.Delete(l.queue, i, i+1)
		} else if i >= 0 && l.queue[i].token == w.Release.Token {
			l.queue[i].endMs = 0
		}
	case w.Claim != nil:
		for _, grant := range w.Claim.Grants {
			l.grant(grant)
			l.markStarved()
		}
		if len(w.Claim.Grants) == w.Claim.Wanted {
			return
		}
		switch next := l.allowed(); {
		case !slices.Contains(next, nil):
			l.violated(RoomIsUsed, "%v had capacity but was skipped", next[0].KeyedJob)
		case l.isLow() && slices.ContainsFunc(l.queue, l.hasRoom):
			l.metLow++
		case next[0] != nil && !l.mayBeLow():
			l.metReserved++
		}
	default:
		for _, job := range w.Add {
			l.position++
			l.queue = append(l.queue, &keyedJob{KeyedJob: job, age: l.position})
		}
	}
}

func (l *limits) index(id string) int {
	return slices.IndexFunc(l.queue, func(j *keyedJob) bool { return j.ID == id })
}

func (l *limits) leased(j *keyedJob) bool { return j.endMs > l.now.LeaseTimeMs }

// grant judges a grant, and moves the jobs of its customer to the end of the queue.
func (l *limits) grant(grant history.Grant) {
	i := l.index(grant.Job)
	if i < 0 {
		l.violated(OnlyWhatRuns, "%s has finished or was never enqueued", grant.Job)
		return
	}
	job := l.queue[i]
	switch next := l.allowed(); {
	case l.leased(job):
		l.violated(OneHolder, "%s has a lease until %d", job.ID, job.endMs)
	case slices.ContainsFunc(job.Keys, l.isPaused):
		l.violated(LimitsHold, "a key of %v is paused", job.KeyedJob)
	case slices.ContainsFunc(job.Keys, l.isAtRate):
		l.violated(RatesHold, "a key of %v is at its rate limit", job.KeyedJob)
	case slices.ContainsFunc(job.Keys, l.isFull):
		l.violated(LimitsHold, "a key of %v is full", job.KeyedJob)
	case slices.Contains(next, job):
		if job != next[0] && !l.mayBeLow() {
			l.metReserved++
		}
	case l.isLow() && job.token == 0 && (next[0] == nil || next[0].token > 0):
		l.violated(StartedGoFirst, "%v had not started, and had to wait", job.KeyedJob)
	default:
		l.violated(TurnsAreTaken, "expected %v next, but got %v", next[0].KeyedJob, job.KeyedJob)
	}
	l.grants++
	repeated := job.token > 0
	job.token, job.endMs = grant.Token, l.now.LeaseTimeMs+l.now.Claim.TTLMs
	for _, key := range job.Keys {
		l.countStart(key)
	}
	l.remember(job, repeated)
	var others, own []*keyedJob
	for _, j := range l.queue {
		if j.Keys[0] == job.Keys[0] && prefixOf(j.Keys[0]).Each {
			own = append(own, j)
		} else {
			others = append(others, j)
		}
	}
	l.queue = append(others, own...)
}

func (l *limits) isLow() bool { return l.view.isLow(l.now.InvokeNs, l.now.ReturnNs) }

func (l *limits) mayBeLow() bool { return l.view.mayBeLow(l.now.InvokeNs, l.now.ReturnNs) }

// allowed returns what the claim may get next, where nil stands for no job. There are several
// choices if a job may have a reservation, or if it is unknown whether the headroom was low. The
// first one assumes no reservation.
func (l *limits) allowed() []*keyedJob {
	l.countThrottled()
	switch next := l.choices(l.queue); {
	case l.isLow():
		return l.choicesWhenLow(next)
	case l.mayBeLow():
		return append(next, l.choicesWhenLow(next)...)
	default:
		return next
	}
}

// choices returns the jobs with capacity up to the first that no reservation can throttle, or nil
// after them if there is no such job. A reserved job can go first from any place.
func (l *limits) choices(queue []*keyedJob) (next []*keyedJob) {
	reached := true
	for _, j := range queue {
		if l.hasRoom(j) && (reached || j.starved) {
			next = append(next, j)
			reached = reached && l.mayBeHeld(j)
		}
	}
	if reached {
		next = append(next, nil)
	}
	return next
}

// choicesWhenLow chooses among the started jobs, oldest first. Without one it returns the choices
// that otherwise apply, unless any job has a live lease. Spec A16.
func (l *limits) choicesWhenLow(otherwise []*keyedJob) []*keyedJob {
	started := slices.DeleteFunc(slices.Clone(l.queue), func(j *keyedJob) bool { return j.token == 0 })
	slices.SortFunc(started, func(a, b *keyedJob) int { return cmp.Compare(a.age, b.age) })
	next := l.choices(started)
	if last := len(next) - 1; next[last] == nil && !slices.ContainsFunc(l.queue, l.leased) {
		return append(next[:last], otherwise...)
	}
	return next
}

func (l *limits) hasRoom(j *keyedJob) bool {
	return !l.leased(j) && !slices.ContainsFunc(j.Keys, l.isPaused) && !slices.ContainsFunc(j.Keys, l.isFull)
}

// countThrottled counts the jobs that a claim has to pass over.
func (l *limits) countThrottled() {
	for _, j := range l.queue {
		switch {
		case l.leased(j):
		case slices.ContainsFunc(j.Keys, l.isPaused):
			l.metPause++
		case slices.ContainsFunc(j.Keys, l.isAtRate):
			l.metRate++
		case slices.ContainsFunc(j.Keys, l.isFull):
			l.metFull++
		default:
			return
		}
	}
}

// prefixOf returns the zero target for a key that is no customer.
func prefixOf(key string) registry.LimitTarget {
	if strings.HasPrefix(key, history.Customers) {
		return registry.LimitTarget{Key: history.Customers, Each: true}
	}
	return registry.LimitTarget{}
}

func (l *limits) isPaused(key string) bool {
	return l.paused[registry.LimitTarget{Key: key}] || l.paused[prefixOf(key)]
}

func (l *limits) isFull(key string) bool   { return l.room(key) <= 0 }
func (l *limits) isAtRate(key string) bool { return l.freeStarts(key) <= 0 }

// room returns how many more grants a key allows.
func (l *limits) room(key string) int { return min(l.freeSlots(key), l.freeStarts(key)) }

// limitOf returns nil for a key without a limit.
func (l *limits) limitOf(key string) *history.LimitChange {
	return cmp.Or(l.set[registry.LimitTarget{Key: key}], l.set[prefixOf(key)])
}

func (l *limits) freeSlots(key string) int {
	limit := l.limitOf(key)
	if limit == nil {
		return math.MaxInt
	}
	free := int(*limit.Running)
	for _, j := range l.queue {
		if l.leased(j) && slices.Contains(j.Keys, key) {
			free--
		}
	}
	return free
}

func (l *limits) freeStarts(key string) int {
	limit := l.limitOf(key)
	if limit == nil || limit.Starts == 0 {
		return math.MaxInt
	}
	free := int(limit.Starts)
	for _, ms := range slices.Backward(l.starts[key]) {
		if ms+history.RateWindowMs <= l.now.LeaseTimeMs {
			break
		}
		free--
	}
	return free
}

// countStart counts a grant if the key has a rate limit. All starts in a bucket count from the last.
func (l *limits) countStart(key string) {
	const bucketMs = (history.RateWindowMs + 63) / 64
	if limit := l.limitOf(key); limit == nil || limit.Starts == 0 {
		return
	}
	nowMs, starts := l.now.LeaseTimeMs, l.starts[key]
	for i := len(starts) - 1; i >= 0 && starts[i]/bucketMs == nowMs/bucketMs; i-- {
		starts[i] = nowMs
	}
	l.starts[key] = append(starts, nowMs)
}
