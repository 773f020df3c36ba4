package check

import (
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// foundWithinNs is how long a process may stay ready after the last fault while a client is polling
// for it. Workers drain any backlog in far less time.
const foundWithinNs = 10e9

// endedSinceNs is how much longer a lease or delay may last in real time than in lease time, which
// never lags by more.
const endedSinceNs = (maxSilenceMs + schedulingMs) * 1e6

// workIsFound checks that every ready process is dispatched in time after the faults. It also
// returns the longest wait.
func workIsFound(v *view) (violations []Violation, longest int64) {
	asked := make(map[string]*history.Op)
	for _, o := range v.Ops {
		if call, asks := o.Call.(model.ClaimNext); asks && o.Returned() {
			for _, kind := range call.Kinds {
				if last := asked[kind]; last == nil || o.ReturnNs > last.ReturnNs {
					asked[kind] = o
				}
			}
		}
	}
	healed, well := healedNs(v)
	if len(asked) == 0 || !well {
		return nil, 0
	}
	deadlines := deadlinesOf(v)
	touched := make(map[string][]*history.Op)
	for _, o := range spread(v.Ops) {
		if id, one := processOf(o.Call); one {
			touched[id] = append(touched[id], o)
		}
	}
	ends := history.EndsOf(v.Ops)
	for _, j := range workOf(v.Ops) {
		last := asked[j.Identity.Kind]
		if j.added == nil || last == nil || j.Disposition != registry.Rerunnable {
			continue
		}
		if j.Policy.MaxFailures > 0 {
			// Responses do not show when it was ready, because it may have failed or be suspended.
			violations = append(violations, j.isLost(ends.Processes[j.ID], touched[j.ID], healed, last)...)
			continue
		}
		for _, lay := range j.readyTimes(touched[j.ID], healed, last, deadlines) {
			longest = max(longest, lay.ns)
			if lay.ns > foundWithinNs {
				violations = append(violations, violated(WorkIsFound, "%s was ready after %s but was not dispatched for %.1f s, until %s",
					j.ID, describe(lay.since), ms(lay.ns)/1e3, describe(lay.until)).about(lay.since, lay.until))
			}
		}
	}
	return violations, longest
}

// healedNs returns when the cluster recovered from the last fault or fill. well is false if it did
// not recover from one, or if the run is incomplete.
func healedNs(v *view) (at int64, well bool) {
	open := make(map[int]bool)
	for _, f := range v.Faults {
		open[f.Number] = f.Phase != history.Recovered
		at = max(at, f.AtNs)
	}
	for _, f := range v.Fills {
		at = max(at, f.EndNs)
	}
	for _, is := range open {
		if is {
			return 0, false
		}
	}
	return at, v.options.Complete
}

// readyTime is an interval in which a process was certainly ready but was not dispatched.
type readyTime struct {
	since, until *history.Op
	ns           int64
}

// readyTimes returns the intervals in which a job was ready, between the last recovery and the last
// claim for its kind. ops is in invocation order. Any unknown operation may have taken effect up to
// its deadline.
func (j *job) readyTimes(ops []*history.Op, healed int64, last *history.Op, deadlines map[int]int64) (all []readyTime) {
	b := blocker{since: j.added, heldNs: max(healed, j.added.ReturnNs)}
	for _, o := range ops {
		if o.Outcome == history.Refused || o.Outcome == history.Unknown && deadlines[o.Index] < j.added.InvokeNs {
			continue
		}
		readyNs := b.readyNs()
		if grants(o) != nil && o.InvokeNs > readyNs {
			all = append(all, readyTime{b.since, o, o.ReturnNs - readyNs})
		}
		b.take(o, busyUntil(o, max(healed, o.ReturnNs)), deadlines)
		if b.readyNs() != readyNs {
			b.since = o
		}
	}
	if readyNs := b.readyNs(); last.ReturnNs > readyNs {
		all = append(all, readyTime{b.since, last, last.ReturnNs - readyNs})
	}
	return all
}

// blocker tracks until when a lease or delay may keep a job from being ready.
type blocker struct {
	// since is the operation that last changed that time.
	since *history.Op
	// heldNs is the expiry of the known lease, identified by token, or the end of the delay set by
	// its release.
	heldNs int64
	token  string
	// perhaps has the ends of leases and delays that may exist, with the deadlines of the unknown
	// operations that would have created them.
	perhaps []mayBlock
}

type mayBlock struct{ untilNs, deadlineNs int64 }

func (b *blocker) readyNs() int64 {
	at := b.heldNs
	for _, p := range b.perhaps {
		at = max(at, p.untilNs)
	}
	return at
}

// take applies an operation that blocks the job until untilNs.
func (b *blocker) take(o *history.Op, untilNs int64, deadlines map[int]int64) {
	lease := grants(o)
	switch {
	case untilNs == 0:
	case lease != nil:
		b.heldNs, b.token = untilNs, lease.LeaseToken
		// An unknown operation whose deadline preceded this call can only have had an earlier
		// lease.
		b.perhaps = slices.DeleteFunc(b.perhaps, func(p mayBlock) bool { return p.deadlineNs < o.InvokeNs })
	case o.Outcome == history.OK && b.token != "" && releases(o.Call) == b.token:
		b.heldNs = untilNs
	case o.Outcome == history.Unknown && untilNs < math.MaxInt64:
		b.perhaps = append(b.perhaps, mayBlock{untilNs, deadlines[o.Index]})
	default:
		b.perhaps = append(b.perhaps, mayBlock{untilNs, math.MaxInt64})
	}
}

// releases returns the token of the lease that a call releases, or "".
func releases(call model.Op) string {
	switch call := call.(type) {
	case model.CompleteProcessLease:
		return call.Completion.LeaseToken
	case model.ReleaseForRetry:
		return call.Completion.LeaseToken
	}
	return ""
}

// busyUntil returns the latest time at which a process is ready again after an operation that
// returned by at. It returns 0 if the operation does not affect readiness.
func busyUntil(o *history.Op, at int64) int64 {
	after := func(milliseconds uint64) int64 {
		if milliseconds > registry.MaxDelayMs {
			return math.MaxInt64
		}
		return at + int64(milliseconds)*1e6 + endedSinceNs
	}
	switch call := o.Call.(type) {
	case model.ClaimProcessLease, model.ReclaimProcessLease, model.RenewProcessLease:
		return after(ttlOf(call))
	case model.ReleaseForRetry:
		return after(call.Retry.NotBefore.AfterMs)
	case model.CompleteProcessLease:
		return at
	case model.CompleteProcess, model.RequestProcessAbandon, model.Park:
		return math.MaxInt64
	}
	return 0
}
