package fsm

import (
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file tracks the attempts of a process: delays, timeouts, failures, backoff and lease expiry.

// maxDueSteps limits the timers that one entry fires, so that no entry takes long to apply. The
// rest are left to later entries.
const maxDueSteps = 4096

// passTime fires the timers that are due: delays, timeouts and lease expiries.
func (s *state) passTime() {
	for range maxDueSteps {
		next, ok := s.queue.timers.Min()
		if !ok || next.ms > s.LeaseTimeMs {
			if next, ok = s.queue.clockTimers.Min(); !ok || next.ms > s.ClockMs {
				return
			}
		}
		old, _ := s.processes.Get(next.id)
		p := *old
		if notBefore := p.runs().NotBeforeMs; p.dueMs > 0 && p.dueMs <= s.LeaseTimeMs || p.dueMs == 0 && notBefore > 0 && notBefore <= s.ClockMs {
			p.wake()
		}
		if ms := p.fallbackMs(); ms > 0 && ms <= s.LeaseTimeMs {
			p.wakeLate(new(registry.LateCall))
		}
		s.checkTotal(&p)
		if p.leased() && p.lease.EndMs <= s.LeaseTimeMs {
			s.runOut(&p)
		}
		s.put(old, &p)
	}
}

// due returns the process's next timer on lease time and on the cluster clock. Zero means none.
func (p *process) due() (timer, clockTimer moment) {
	if p == nil {
		return timer, clockTimer
	}
	sooner := func(ms uint64) {
		if ms > 0 && (timer.ms == 0 || ms < timer.ms) {
			timer = moment{ms, p.id}
		}
	}
	if p.leased() {
		sooner(p.lease.EndMs)
	}
	sooner(p.dueMs)
	sooner(p.fallbackMs())
	sooner(p.totalEndMs())
	if p.dueMs == 0 && p.runs().NotBeforeMs > 0 {
		clockTimer = moment{p.runs().NotBeforeMs, p.id}
	}
	return timer, clockTimer
}

// totalEndMs returns the lease time at which the process's overall timeout or its time for cleanup
// elapses, or 0 if it has neither or one has already elapsed.
func (p *process) totalEndMs() (ms uint64) {
	if p.outOfTime || p.ended() {
		return 0
	}
	if p.common.Policy.TotalMs > 0 {
		ms = addClamped(p.beganMs, p.common.Policy.TotalMs, 0)
	}
	if p.cleaningUp() && (ms == 0 || p.stop.CleanupEndMs < ms) {
		ms = p.stop.CleanupEndMs
	}
	return ms
}

// checkTotal sets outOfTime if the process's overall timeout has elapsed.
func (s *state) checkTotal(p *process) {
	if end := p.totalEndMs(); end > 0 && end <= s.LeaseTimeMs {
		p.outOfTime = true
	}
}

// exhausted reports whether the process has run out of retries or time.
func (p *process) exhausted() bool {
	most := p.common.Policy.MaxFailures
	return p.outOfTime || most > 0 && p.runs().Failures >= most || p.lostWhileNeeded()
}

// waitFor delays dispatch of the process until m.
func (s *state) waitFor(p *process, m registry.Moment) {
	p.wake()
	switch {
	case m.AfterMs > 0:
		p.dueMs = addClamped(s.LeaseTimeMs, m.AfterMs, 0)
		p.setNotBefore(addClamped(s.ClockMs, m.AfterMs, 0))
	case m.AtMs > s.ClockMs:
		p.setNotBefore(m.AtMs)
	}
}

func (p *process) setNotBefore(ms uint64) {
	runs := p.runs()
	runs.NotBeforeMs = ms
	p.setRuns(runs)
}

// wake clears the process's delay and suspension.
func (p *process) wake() {
	p.dueMs = 0
	p.setFallback(0)
	if runs := p.runs(); runs.NotBeforeMs > 0 || runs.Parked != nil {
		runs.NotBeforeMs, runs.Parked = 0, nil
		p.setRuns(runs)
	}
}

// runOut expires the lease, which fails the attempt.
func (s *state) runOut(p *process) {
	if p.lease.Caller == recoveryAuthor && s.LocksFromMs > 0 { // no attempt ran under a recovered lease
		s.endLease(p, nil)
		return
	}
	code := registry.FailureLeaseExpired
	if s.tooLong(p) {
		code = registry.FailureAttemptTimeout
	}
	p.countLostLease()
	s.fail(p, registry.RunFailure{Code: code})
	s.endLease(p, nil) // fail skips this for a finished process
}

// tooLong reports whether the attempt has exceeded its timeout.
func (s *state) tooLong(p *process) bool {
	most := p.common.Policy.AttemptMs
	return most > 0 && !p.ended() && s.LeaseTimeMs >= addClamped(p.lease.BeganMs, most, 0)
}

// fail counts the attempt under the current lease as failed, at most once.
func (s *state) fail(p *process, failure registry.RunFailure) {
	s.recordFailure(p, failure, true)
}

// recordFailure ends the attempt under the current lease with a failure, unless it is already over.
// The backoff applies unless the process is already delayed or suspended.
func (s *state) recordFailure(p *process, failure registry.RunFailure, counted bool) {
	if p.ended() || p.lease.Over {
		return
	}
	if s.Format >= 4 && p.cleaningUp() { // only its time bounds a cleanup
		counted = false
	}
	runs := p.runs()
	if counted {
		runs.Failures++
	}
	owner := p.lease.Owner
	failure.AtMs, failure.Owner = s.ClockMs, &owner
	runs.LastFailure = &failure
	p.setRuns(runs)
	s.endLease(p, &failure)
	if !p.waits() {
		s.waitFor(p, registry.Moment{AfterMs: s.backoffMs(p, counted)})
	}
}

// uncountedBackoff follows failures that use no attempt. The policy's backoff may be zero, and then
// nothing would slow these retries down. It reaches its limit within the past leases of a record.
var uncountedBackoff = registry.Backoff{FirstMs: 1000, FactorPercent: 300, LongestMs: 10 * 60 * 1000}

// backoffMs returns how long a process waits after the failure that it has just recorded.
func (s *state) backoffMs(p *process, counted bool) uint64 {
	switch {
	case p.cleaningUp():
		return s.cleanupBackoffMs(p)
	case counted:
		return rules.BackoffMs(p.common.Policy.Backoff, p.ran.Failures)
	}
	return rules.BackoffMs(uncountedBackoff, rules.FailuresInARow(p.ran, 0))
}

// cleanupBackoffMs retries the first failure of a cleanup at once, and after later ones leaves half of
// the remaining time for another attempt. The floor keeps attempts from crowding into the last second.
func (s *state) cleanupBackoffMs(p *process) uint64 {
	failures := rules.FailuresInARow(p.ran, p.cancellation().AtMs)
	if s.Format < 4 || failures <= 1 {
		return 0
	}
	remainingMs := addClamped(p.totalEndMs(), 0, s.LeaseTimeMs)
	return min(rules.BackoffMs(uncountedBackoff, failures-1), max(remainingMs/2, uncountedBackoff.FirstMs))
}

// endLease marks the lease as over and adds it to the record's past leases. failure is nil if the
// attempt did not fail.
func (s *state) endLease(p *process, failure *registry.RunFailure) {
	if !p.leased() {
		return
	}
	over := *p.lease
	over.Over = true
	p.lease = &over
	past := registry.PastLease{OwnerID: p.lease.Owner.OwnerID, FencingToken: p.fencing, ClaimedAtMs: p.lease.ClaimedAtMs, EndedAtMs: s.ClockMs}
	if failure != nil {
		past.Code, past.Message = failure.Code, strings.Clone(rules.CutText(failure.Message, registry.MaxPastLeaseMessageBytes))
	}
	// Records that were already returned share the old list.
	runs := p.runs()
	kept := runs.PastLeases[max(0, len(runs.PastLeases)+1-registry.MaxPastLeases):]
	runs.PastLeases = append(kept[:len(kept):len(kept)], past)
	p.setRuns(runs)
}

// release removes the lease. An attempt that exceeded its timeout counts as failed, whatever its
// owner reports.
func (s *state) release(p *process) {
	if s.tooLong(p) {
		s.fail(p, registry.RunFailure{Code: registry.FailureAttemptTimeout})
	}
	if runs := p.runs(); s.Format >= 4 && p.leased() && len(runs.FailingSteps) > 0 && runs.LateCall == nil {
		// Otherwise the next attempt would take this for an operator's release, and skip the steps' backoff.
		p.setLateCall(new(registry.LateCall))
	}
	s.endLease(p, nil)
	s.clearLease(p)
}

// ReleaseForRetry releases a lease and schedules the next attempt. See spec A25.
type ReleaseForRetry struct {
	ProcessID  string               `codec:"1,omitempty"`
	LeaseToken string               `codec:"2,omitempty"`
	NotBefore  registry.Moment      `codec:"3,omitempty"`
	Failure    *registry.RunFailure `codec:"4,omitempty"`
	Unstarted  bool                 `codec:"5,omitempty,format=3"`
	Uncounted  bool                 `codec:"6,omitempty,format=4"`
}

func (*ReleaseForRetry) Kind() Kind { return KindReleaseForRetry }

func (c *ReleaseForRetry) processes() []string { return []string{c.ProcessID} }

func (c *ReleaseForRetry) apply(s *state, _ Command) Result {
	old := s.heldUnder(c.ProcessID, c.LeaseToken)
	if old == nil {
		return Result{}
	}
	p := *old
	if !p.ended() && !p.lease.Over {
		p.wake()
	}
	switch {
	case c.outdatesJournal(&p):
		s.recordFailure(&p, *c.Failure, false)
		p.setJournal(registry.JournalTrace, "")
		p.wake() // another sort of worker runs the next attempt, so it needs no backoff
	case c.Failure != nil:
		s.recordFailure(&p, *c.Failure, !c.Uncounted)
	case c.NotBefore == (registry.Moment{}):
		s.keepSuspicion(&p)
	default:
		p.keepLosses()
	}
	if runs := p.runs(); c.Unstarted && runs.Attempts == 1 && len(runs.PastLeases) == 0 {
		runs.Attempts, p.lease = 0, nil
		p.unstarted = s.Format >= 4
		if !p.inheritsVersion() {
			runs.Workflow, runs.HandlerVersion = "", p.lowestVersion()
		}
		if runs.Journal == "" {
			runs.Language = ""
		}
		p.setRuns(runs)
	} else {
		s.release(&p)
	}
	if c.NotBefore != (registry.Moment{}) && !p.ended() && !p.cleaningUp() {
		s.waitFor(&p, c.NotBefore)
	}
	s.changed(&p, registry.ChangeLease, 0)
	s.put(old, &p)
	return Result{}
}

// EndExhausted fails processes that have run out of retries or time. The leader proposes it on its
// own.
type EndExhausted struct {
	Ends []ExhaustedEnd `codec:"1,omitempty"`
}

// ExhaustedEnd is the terminal event for one such process.
type ExhaustedEnd struct {
	ProcessID string `codec:"1,omitempty"`
	Ending
	// Revision and Failures are the record's values when the leader prepared the event.
	Revision uint64 `codec:"9,omitempty"`
	Failures uint64 `codec:"10,omitempty"`
}

func (*EndExhausted) Kind() Kind { return KindEndExhausted }

// apply skips a process that has changed in the meantime. The leader will check it again.
func (c *EndExhausted) apply(s *state, _ Command) Result {
	for i := range c.Ends {
		end := &c.Ends[i]
		p, ok := s.processes.Get(end.ProcessID)
		if ok && p.revision == end.Revision && p.runs().Failures == end.Failures && p.placeInQueue().exhausted {
			s.endByStore(p, &end.Ending)
		}
	}
	return Result{}
}

// Exhausted returns up to limit processes that the leader must fail.
func (v View) Exhausted(limit int) []*registry.ProcessRecord {
	var records []*registry.ProcessRecord
	v.state.queue.exhausted.Scan(func(id string) bool {
		p, _ := v.state.processes.Get(id)
		if !v.awaitsOperator(p) {
			records = append(records, new(p.Record()))
		}
		return len(records) < limit
	})
	return records
}

// Stranded counts the owner_bound processes whose only attempt has lost its lease, and that stay
// running until an operator ends them. It also returns the first IDs.
func (v View) Stranded(limit int) (ids []string, count int) {
	v.state.queue.stranded.Scan(func(id string) bool {
		ids = append(ids, id)
		return len(ids) < limit
	})
	return ids, v.state.queue.stranded.Len()
}
