package fsm

import (
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The delays, time limits and failures of processes, and the ends of their leases.

// maxDueSteps bounds for how many processes one entry does the work that is due. The rest is
// left to the next entries, so that none takes long.
const maxDueSteps = 4096

// passTime ends the delays, time limits and leases whose time has come.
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
		s.checkTotal(&p)
		if p.leased() && p.lease.EndMs <= s.LeaseTimeMs {
			s.runOut(&p)
		}
		s.put(old, &p)
	}
}

// due returns when something is due for a process, on lease time and on the
// clock; zero is never.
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
	sooner(p.totalEndMs())
	if p.dueMs == 0 && p.runs().NotBeforeMs > 0 {
		clockTimer = moment{p.runs().NotBeforeMs, p.id}
	}
	return timer, clockTimer
}

// totalEndMs is the lease time at which the total time of the process is over; 0 if its
// policy has no limit, or it was over before.
func (p *process) totalEndMs() uint64 {
	if p.outOfTime || p.common.Policy.TotalMs == 0 || p.ended() {
		return 0
	}
	return addClamped(p.beganMs, p.common.Policy.TotalMs, 0)
}

// checkTotal sets outOfTime if the total time of the process is over.
func (s *state) checkTotal(p *process) {
	if end := p.totalEndMs(); end > 0 && end <= s.LeaseTimeMs {
		p.outOfTime = true
	}
}

// exhausted tells that a process may not be tried again.
func (p *process) exhausted() bool {
	most := p.common.Policy.MaxFailures
	return p.outOfTime || most > 0 && p.runs().Failures >= most
}

// waitFor sets the time before which claim-next leaves a process alone.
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

// wake ends the wait of a process, whatever it waits for.
func (p *process) wake() {
	p.dueMs = 0
	if runs := p.runs(); runs.NotBeforeMs > 0 || runs.Parked != nil {
		runs.NotBeforeMs, runs.Parked = 0, nil
		p.setRuns(runs)
	}
}

// runOut marks a lease as over, which fails the attempt.
func (s *state) runOut(p *process) {
	code := registry.FailureLeaseExpired
	if s.tooLong(p) {
		code = registry.FailureAttemptTimeout
	}
	s.fail(p, registry.RunFailure{Code: code})
	s.endLease(p, nil) // fail does that too, but not for a process that has ended
}

// tooLong tells that an attempt has taken longer than it may.
func (s *state) tooLong(p *process) bool {
	most := p.common.Policy.AttemptMs
	return most > 0 && !p.ended() && s.LeaseTimeMs >= addClamped(p.lease.BeganMs, most, 0)
}

// fail counts the attempt under the present lease as failed, unless it was counted
// before. If the process waits for nothing else, it waits for its backoff.
func (s *state) fail(p *process, failure registry.RunFailure) {
	if p.ended() || p.lease.Over {
		return
	}
	runs := p.runs()
	runs.Failures++
	owner := p.lease.Owner
	failure.AtMs, failure.Owner = s.ClockMs, &owner
	runs.LastFailure = &failure
	p.setRuns(runs)
	s.endLease(p, &failure)
	if runs.NotBeforeMs == 0 && runs.Parked == nil {
		s.waitFor(p, registry.Moment{AfterMs: rules.BackoffMs(p.common.Policy.Backoff, runs.Failures)})
	}
}

// endLease marks the lease of a process as over, and notes in the record who had it.
// failure is nil if the attempt did not fail.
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
	// Records that were read share the old list.
	runs := p.runs()
	kept := runs.PastLeases[max(0, len(runs.PastLeases)+1-registry.MaxPastLeases):]
	runs.PastLeases = append(kept[:len(kept):len(kept)], past)
	p.setRuns(runs)
}

// release takes the lease from a process. An attempt that took too long failed,
// whatever its owner says.
func (s *state) release(p *process) {
	if s.tooLong(p) {
		s.fail(p, registry.RunFailure{Code: registry.FailureAttemptTimeout})
	}
	s.endLease(p, nil)
	p.lease = nil
}

// ReleaseForRetry is ReleaseForRetry of spec A25.
type ReleaseForRetry struct {
	ProcessID  string               `codec:"1,omitempty"`
	LeaseToken string               `codec:"2,omitempty"`
	NotBefore  registry.Moment      `codec:"3,omitempty"`
	Failure    *registry.RunFailure `codec:"4,omitempty"`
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
	if c.Failure != nil {
		s.fail(&p, *c.Failure)
	}
	s.release(&p)
	if c.NotBefore != (registry.Moment{}) && !p.ended() {
		s.waitFor(&p, c.NotBefore)
	}
	s.changed(&p, registry.ChangeLease, 0)
	s.put(old, &p)
	return Result{}
}

// EndExhausted ends processes that may not be tried again. The leader proposes it
// by itself.
type EndExhausted struct {
	Ends []ExhaustedEnd `codec:"1,omitempty"`
}

// ExhaustedEnd is the end of one process.
type ExhaustedEnd struct {
	ProcessID string `codec:"1,omitempty"`
	Ending
	// Revision and Failures are what the record had when the leader prepared its end.
	Revision uint64 `codec:"9,omitempty"`
	Failures uint64 `codec:"10,omitempty"`
}

func (*EndExhausted) Kind() Kind { return KindEndExhausted }

// A process that has changed in the meantime stays as it is: the leader looks
// again.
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

// Exhausted returns some of the processes that the leader has to end.
func (v View) Exhausted(limit int) []*registry.ProcessRecord {
	var records []*registry.ProcessRecord
	v.state.queue.exhausted.Scan(func(id string) bool {
		p, _ := v.state.processes.Get(id)
		record := p.Record()
		records = append(records, &record)
		return len(records) < limit
	})
	return records
}
