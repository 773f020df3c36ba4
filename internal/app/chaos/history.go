package chaos

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// history is everything that the kit saw in one round. Its times count from the start of the
// run, and 0 means never.
type history struct {
	// number is 0 for the round without faults.
	number int
	span
	workers  []*worker
	attempts []*attempt
	payments []*payment
	faults   []*fault
	leaders  []labelled
	// unfenced are the writes of workers without a fence. refused counts writes that a fence stopped.
	unfenced []write
	refused  int
	// writes are the times at which the cluster took any write of a worker.
	writes []time.Duration
	// byWorker holds the first submission of each job that a worker submitted, by job ID.
	byWorker map[string]write
	// ttl is the longest one of a lease.
	ttl time.Duration
	// submitFailure is errSubmitHangs if the submit had to be killed.
	submitFailure error
	// silent are the last processes of the copies that did not ask for work after the faults.
	silent []*worker

	// jobs are read at the end, without those of schedules. clockMs is the cluster's clock then.
	jobs    []job
	clockMs uint64
	// scheduled holds the IDs of the jobs that schedules created.
	scheduled map[string]bool

	byJob map[string][]*attempt

	// locks is nil in a run with jobs.
	locks *lockHistory
	// checkFailure is how --check failed, and checkOutput the end of what it printed.
	checkFailure error
	checkOutput  string
}

var errSubmitHangs = errors.New("it was still running at the end of the round")

type span struct{ from, to time.Duration }

// overlap is the time that two spans share.
func (s span) overlap(other span) time.Duration {
	return max(0, min(s.to, other.to)-max(s.from, other.from))
}

type labelled struct {
	span
	label string
}

// worker is one process of the user's program. Its successor after a kill has the same name.
type worker struct {
	index int
	name  string
	span
	next   bool
	hostID string
	pauses []span
	// asked is when it last asked for work, or in a run without jobs made a call about a lock.
	asked time.Duration
	// exit is set if it ended by itself, and stubborn if it had to be killed in a deploy.
	exit     string
	stubborn bool
}

// awake is the part of a span in which the worker was not paused.
func (w *worker) awake(s span) time.Duration {
	awake := s.to - s.from
	for _, pause := range w.pauses {
		awake -= pause.overlap(s)
	}
	return awake
}

// attempt is one lease of a worker.
type attempt struct {
	job, kind, leaseToken string
	fencingToken          uint64
	worker                *worker
	granted, released     time.Duration
	// The rest is known only if the worker reports it.
	handler span
	lost    time.Duration
	steps   []*step
}

// place identifies a step across the attempts of a job.
type place struct {
	name  string
	index int
}

type step struct {
	place
	span
}

// payment is one request to the payment service.
type payment struct {
	at             time.Duration
	worker         *worker
	job, name, key string
	// done is false for a repeat of a key, and for an answer of 500.
	done    bool
	spoiled spoiling
}

type write struct {
	at        time.Duration
	worker    *worker
	job, name string
}

type fault struct {
	name, text string
	span
	// worker is nil for a fault of the cluster, which has nodes instead.
	worker *worker
	nodes  []string
}

type job struct {
	registry.ProcessRecord
	// ends counts the events of its log that end it.
	ends int
	// replayTimeout is its latest warning of that kind, or nil.
	replayTimeout *journal.Error
	// stepCodes has the error codes of its steps that failed for good.
	stepCodes map[string]bool
}

func newHistory(number int, now time.Duration) *history {
	return &history{number: number, span: span{from: now}, byWorker: make(map[string]write), byJob: make(map[string][]*attempt)}
}

// record notes a report about a worker, and returns the attempt that it belongs to, if any.
func (h *history) record(now time.Duration, w *worker, report probe.Report) *attempt {
	a := h.attemptOf(report)
	h.ttl = max(h.ttl, time.Duration(report.TTLMs)*time.Millisecond)
	switch report.Event {
	case probe.Asked:
		w.asked = now
	case probe.Refused:
		h.refused++
	case probe.Submitted:
		if _, again := h.byWorker[report.Job]; !again {
			h.byWorker[report.Job] = write{at: now, worker: w, job: report.Job}
		}
	case probe.Granted:
		if a == nil { // else the answer was sent again
			a = &attempt{job: report.Job, kind: report.Name, leaseToken: report.LeaseToken, fencingToken: report.FencingToken, worker: w, granted: now}
			h.attempts, h.byJob[a.job] = append(h.attempts, a), append(h.byJob[a.job], a)
		}
		w.hostID = report.HostID
	case probe.Wrote:
		// Signals and requests to cancel come from outside, also from a worker that once had the job.
		if report.FencingToken == 0 && report.Name != rules.EventSignal && report.Name != registry.EventCancelRequested {
			h.unfenced = append(h.unfenced, write{now, w, report.Job, report.Name})
		}
	}
	if slices.Contains([]probe.Event{probe.Submitted, probe.Granted, probe.Wrote, probe.Released}, report.Event) {
		h.writes = append(h.writes, now)
	}
	if a != nil {
		a.record(now, report)
	}
	return a
}

func (h *history) attemptOf(report probe.Report) *attempt {
	for _, a := range h.byJob[report.Job] {
		if a.fencingToken == report.FencingToken || a.leaseToken == report.LeaseToken {
			return a
		}
	}
	return nil
}

func (a *attempt) record(now time.Duration, report probe.Report) {
	switch report.Event {
	case probe.Released:
		if a.released == 0 {
			a.released = now
		}
	case probe.HandlerBegan:
		a.handler = span{from: now} // a replay may restart it within an attempt
	case probe.HandlerReturned:
		a.handler.to = now
	case probe.LeaseLost:
		// A worker may also lose a lease before it starts the handler.
		if a.handler.from != 0 {
			a.lost = now
		}
	case probe.StepBegan:
		a.steps = append(a.steps, &step{place{report.Name, report.Index}, span{from: now}})
	case probe.StepReturned:
		for _, s := range a.steps {
			if s.name == report.Name && s.to == 0 {
				s.to = now
			}
		}
	}
}

// successor returns the first attempt at the same job with a greater fencing token, or nil.
func (h *history) successor(a *attempt) *attempt {
	for _, other := range h.byJob[a.job] {
		if other.fencingToken > a.fencingToken {
			return other
		}
	}
	return nil
}

// takenOver returns the attempt that has taken a job from a worker before a time. It returns nil
// if the worker still had the job, had given it back, or never had it.
func (h *history) takenOver(job string, w *worker, at time.Duration) *attempt {
	var last *attempt
	for _, a := range h.byJob[job] {
		if a.worker == w && a.granted <= at && (last == nil || a.fencingToken > last.fencingToken) {
			last = a
		}
	}
	if last == nil || last.released != 0 && last.released <= at {
		return nil
	}
	if next := h.successor(last); next != nil && next.granted < at {
		return next
	}
	return nil
}

// held is the time from the grant to the release or the next grant.
func (h *history) held(a *attempt) span {
	s := span{a.granted, h.to}
	if a.released != 0 {
		s.to = a.released
	}
	if next := h.successor(a); next != nil {
		s.to = max(a.granted, min(s.to, next.granted))
	}
	return s
}

// healed is when the last fault has ended.
func (h *history) healed() (last time.Duration) {
	for _, f := range h.faults {
		last = max(last, f.to)
	}
	return last
}

// standstill is for how long the jobs of a fault's worker had no other one. After a fault of the
// cluster it is the longest time without a write of any worker.
func (h *history) standstill(f *fault) (longest time.Duration) {
	if f.worker != nil && h.locks != nil {
		return h.locks.standstill(f)
	}
	if f.worker != nil {
		for _, a := range h.attempts {
			if a.worker != f.worker || h.held(a).overlap(f.span) == 0 {
				continue
			}
			if next := h.successor(a); next != nil {
				longest = max(longest, next.granted-max(f.from, a.granted))
			} else if slices.ContainsFunc(h.jobs, func(j job) bool { return j.ID == a.job && !j.Status.State.Terminal() }) {
				longest = max(longest, h.to-max(f.from, a.granted))
			}
		}
		return longest
	}
	last := f.from
	for _, at := range h.writes {
		if at > f.from && last <= f.to {
			longest, last = max(longest, at-last), at
		}
	}
	if last <= f.to && h.open() > 0 { // no write came any more
		longest = max(longest, h.to-last)
	}
	return longest
}

// open counts the jobs that have not ended.
func (h *history) open() int {
	return countFunc(h.jobs, func(j job) bool { return !j.Status.State.Terminal() })
}

func (h *history) anyGrant() bool {
	return len(h.attempts) > 0 || h.locks != nil && len(h.locks.holds) > 0
}

// asksForWork is false for a program that claims its jobs by their ids.
func (h *history) asksForWork() bool {
	return slices.ContainsFunc(h.workers, func(w *worker) bool { return w.asked != 0 })
}

// parents returns the ID of the job that caused each job.
func (h *history) parents() map[string]string {
	parents := make(map[string]string)
	for _, j := range h.jobs {
		if cause := j.Provenance.CausedBy; cause != nil {
			parents[j.ID] = cause.ProcessID
		}
	}
	return parents
}

func countFunc[T any](items []T, matches func(T) bool) (count int) {
	for _, item := range items {
		if matches(item) {
			count++
		}
	}
	return count
}
