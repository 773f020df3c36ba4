package check

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// readiness is the point from which a process is certainly ready. It is valid only if the next
// dispatch is attempt number attempts+1, which proves that no worker claimed it in between.
type readiness struct{ revision, leaseTimeMs, attempts uint64 }

// register records when a new process becomes ready.
func (q *queue) register(o *history.Op, call model.RegisterProcess) {
	id := call.Registration.ID
	if _, known := q.ready[id]; !known && q.handed[id].by == nil {
		q.ready[id] = readiness{o.Info.Revision, o.Info.LeaseTimeMs + call.Registration.NotBefore.AfterMs, 0}
	}
}

// retry records the delay and the failure of a release.
func (q *queue) retry(o *history.Op, call model.ReleaseForRetry) {
	id := call.Completion.ProcessID
	if !q.released(o, call.Completion) {
		return
	}
	least, most := call.Retry.NotBefore.AfterMs, call.Retry.NotBefore.AfterMs
	if call.Retry.Failure != nil {
		q.failures[id] = append(q.failures[id], o)
		if backoff := q.handed[id].policy.Backoff; least == 0 {
			most = cmp.Or(backoff.LongestMs, registry.MaxDelayMs)
			least = min(backoff.FirstMs, most)
		}
	}
	q.delays[id] = delay{by: o, untilMs: o.Info.LeaseTimeMs + least}
	q.ready[id] = readiness{o.Info.Revision, o.Info.LeaseTimeMs + most, q.handed[id].attempt}
}

// park records that a process is suspended. Workloads suspend only for events and durations.
func (q *queue) park(o *history.Op, call model.Park) {
	if !q.released(o, call.Completion) {
		return
	}
	untilMs := uint64(math.MaxUint64)
	if after := call.Parking.Until.AfterMs; after > 0 {
		untilMs = o.Info.LeaseTimeMs + after
	}
	q.delays[call.Completion.ProcessID] = delay{o, untilMs, &call.Parking}
}

// isParked checks that a suspended process was dispatched only after an event or time that it was
// waiting for.
func (q *queue) isParked(d delay, o *history.Op, id string) {
	if d.by.Info.Revision >= o.Info.Revision || o.Info.LeaseTimeMs >= d.untilMs {
		return
	}
	come := slices.ContainsFunc(q.signals[id], func(s *history.Op) bool {
		return s.InvokeNs < o.ReturnNs && slices.Contains(d.parking.EventTypes, s.Call.(model.AppendEvent).Request.EventType) &&
			(s.Outcome == history.Unknown || s.Answer.Event.Sequence > d.parking.AfterSequence)
	})
	if !come {
		q.violated(ParkedWaits, d.by, o, "which "+describe(d.by)+" had suspended, without a wakeup", id)
	}
}

// mayFailAgain checks that a dispatched process has an attempt left.
func (q *queue) mayFailAgain(o *history.Op, c *registry.ClaimedProcess) {
	id, most := c.Lease.ProcessID, c.Record.Policy.MaxFailures
	failures := q.failures[id]
	if most > 0 && uint64(len(failures)) >= most && failures[len(failures)-1].Info.Revision < o.Info.Revision {
		last := failures[len(failures)-1]
		q.violated(FailuresEnd, last, o, "which was out of attempts after "+describe(last), id)
	}
}

// isFirst checks that no process of lower priority was dispatched while this one was ready.
func (q *queue) isFirst(o *history.Op, c *registry.ClaimedProcess) {
	id := c.Lease.ProcessID
	ready, known := q.ready[id]
	if !known || c.Attempt != ready.attempts+1 || q.others[id] || q.view.mayBePruned(id) {
		return
	}
	for _, other := range slices.Backward(q.order) {
		at := other.by.Info
		if at.Revision <= ready.revision {
			return
		}
		if ready.attempts == 0 && q.view.mayBeLow(other.by.InvokeNs, other.by.ReturnNs) {
			continue // a fresh process waits for started ones of any priority
		}
		kinds := other.by.Call.(model.ClaimNext).Kinds
		if at.Revision < o.Info.Revision && at.LeaseTimeMs >= ready.leaseTimeMs && other.policy.Priority < c.Record.Policy.Priority &&
			(len(kinds) == 0 || slices.Contains(kinds, c.Record.Identity.Kind)) {
			q.violated(PriorityHolds, other.by, o, "after "+describe(other.by)+" had claimed a process of lower priority", id)
			return
		}
	}
}

// failedForGood checks the final records of processes with an attempt limit. A record must count
// every acknowledged failure, and its last failure must not predate the last acknowledged one.
func (q *queue) failedForGood() (violations []Violation) {
	if !q.view.options.Complete {
		return nil
	}
	ends := history.EndsOf(q.view.Ops).Processes
	for _, id := range slices.Sorted(maps.Keys(ends)) {
		end := ends[id]
		if end.Life == 0 || q.view.mayBePruned(id) || end.Record.Answer.Record.Policy.MaxFailures == 0 {
			continue
		}
		r, failures := end.Record.Answer.Record, q.failures[id]
		wrong := ""
		switch output, last := r.Status.AwaitOutput, r.Runs.LastFailure; {
		case r.Runs.Failures < uint64(len(failures)):
			wrong = "it has fewer failures than were acknowledged"
		case len(failures) > 0 && last.AtMs < failures[len(failures)-1].Info.ClockMs:
			wrong = "its last failure is older than an acknowledged one"
		case output == nil || output.Kind != registry.OutputFailure:
		case r.Runs.Failures < r.Policy.MaxFailures:
			wrong = "it finished as failed with attempts left"
		case output.Code != last.Code || last.Message != "" && output.Message != last.Message:
			wrong = "it did not finish with its last failure"
		}
		if wrong != "" {
			violations = append(violations, violated(FailuresEnd, "%s: %s: %s", id, wrong, jsonText(r)).about(append(failures, end.Record)...))
		}
	}
	return violations
}

// isLost checks that a job that may fail or be suspended was not left behind while a client was
// polling for work.
func (j *job) isLost(end history.ProcessEnd, ops []*history.Op, healed int64, last *history.Op) []Violation {
	if end.Life == 0 || end.Read == nil || end.Record.Answer.Record.Status.State.Terminal() {
		return nil
	}
	runs := end.Record.Answer.Record.Runs
	if parked := runs.Parked; parked != nil && runs.NotBeforeMs == 0 {
		come := slices.ContainsFunc(end.Log, func(e registry.ProcessEvent) bool {
			return e.Sequence > parked.AfterSequence && slices.Contains(parked.EventTypes, e.EventType)
		})
		if !come {
			return nil
		}
		return []Violation{violated(NothingIsLost, "%s is still suspended, although its event has arrived: %s", j.ID, jsonText(runs)).about(end.Record, end.Read)}
	}
	touchedNs := healed
	for _, o := range ops {
		if o.Outcome != history.Refused && !history.IsRead(o.Call) {
			touchedNs = max(touchedNs, o.ReturnNs)
		}
	}
	if last.InvokeNs-touchedNs < foundWithinNs {
		return nil
	}
	return []Violation{violated(NothingIsLost, "%s was not dispatched for %.1f s: %s", j.ID, ms(last.InvokeNs-touchedNs)/1e3, jsonText(runs)).about(end.Record, last)}
}
