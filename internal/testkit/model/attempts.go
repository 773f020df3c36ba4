package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// passTime expires leases and ends the delays that have elapsed. See spec A28.
func (s *State) passTime() {
	s.passWindows()
	for _, p := range s.Processes {
		if p.Runs.NotBeforeMs > 0 && !s.waits(p) {
			p.wake()
		}
		if p.isProvisional() && p.FallbackMs <= s.LeaseTimeMs {
			p.wake()
			p.Runs.LateCall = &registry.LateCall{}
		}
		if p.Lease.Held && !p.Lease.Over && !s.live(p.Lease) {
			code := "lease_expired"
			if s.tookTooLong(p) {
				code = "attempt_timeout"
			}
			s.loseLease(p)
			s.fail(p, registry.RunFailure{Code: code})
			s.endLease(p, registry.RunFailure{})
		}
	}
}

// waits reports whether a process is still delayed or suspended.
func (s *State) waits(p *Process) bool {
	switch {
	case p.NotBeforeMs > 0:
		return p.NotBeforeMs > s.LeaseTimeMs
	case p.Runs.NotBeforeMs > 0:
		return p.Runs.NotBeforeMs > s.ClockMs
	}
	return p.Runs.Parked != nil
}

func (p *Process) wake() {
	p.NotBeforeMs, p.Runs.NotBeforeMs, p.Runs.Parked = 0, 0, nil
}

func (s *State) waitUntil(p *Process, m registry.Moment) {
	p.wake()
	if m.AfterMs > 0 {
		p.NotBeforeMs, p.Runs.NotBeforeMs = s.LeaseTimeMs+m.AfterMs, s.ClockMs+m.AfterMs
	} else if m.AtMs > s.ClockMs {
		p.Runs.NotBeforeMs = m.AtMs
	}
}

func (s *State) tookTooLong(p *Process) bool {
	most := p.Registration.Policy.AttemptMs
	return most > 0 && p.State == registry.StateRunning && s.LeaseTimeMs-p.Lease.BeganMs >= most
}

func (s *State) isOutOfTime(p *Process) bool {
	most := p.Registration.Policy.TotalMs
	return most > 0 && s.LeaseTimeMs-p.BeganMs >= most || p.CleanupEndMs > 0 && s.LeaseTimeMs >= p.CleanupEndMs
}

func (s *State) isLastLease(p *Process) bool {
	return p.State == registry.StateRunning && (s.isOutOfTime(p) || s.tookTooLong(p))
}

func (s *State) isExhausted(p *Process) bool {
	most := p.Registration.Policy.MaxFailures
	return s.isOutOfTime(p) || s.isLost(p) || most > 0 && p.Runs.Failures >= most
}

// fail counts the current attempt as failed, at most once. See spec A28.
func (s *State) fail(p *Process, failure registry.RunFailure) { s.failAs(p, failure, false) }

func (s *State) failAs(p *Process, failure registry.RunFailure, uncounted bool) {
	if p.State != registry.StateRunning || p.Lease.Over {
		return
	}
	uncounted = uncounted || s.ProtectsCleanup && p.CleanupEndMs > 0
	if !uncounted {
		p.Runs.Failures++
	}
	s.endLease(p, failure)
	owner := p.Lease.Owner
	failure.AtMs, failure.Owner = s.ClockMs, &owner
	p.Runs.LastFailure = &failure
	if p.Runs.NotBeforeMs > 0 || p.Runs.Parked != nil || p.CleanupEndMs > 0 && !uncounted {
		return
	}
	if uncounted {
		s.waitUntil(p, registry.Moment{AfterMs: s.uncountedBackoffMs(p)})
		return
	}
	backoff := p.Registration.Policy.Backoff
	wait, longest := backoff.FirstMs, cmp.Or(backoff.LongestMs, registry.MaxDelayMs)
	for n := uint64(1); n < p.Runs.Failures && wait < longest; n++ {
		wait = wait * cmp.Or(backoff.FactorPercent, 200) / 100
	}
	s.waitUntil(p, registry.Moment{AfterMs: min(wait, longest)})
}

// uncountedBackoffMs models spec A28, and A34 for a cleanup.
func (s *State) uncountedBackoffMs(p *Process) uint64 {
	inARow := 0
	for _, past := range p.Runs.PastLeases {
		inARow++
		if past.Code == "" || p.CleanupEndMs > 0 && past.ClaimedAtMs < p.Runs.Cancellation.AtMs {
			inARow = 0
		}
	}
	seconds := []uint64{0, 1, 3, 9, 27, 81, 243, 600, 600}
	if p.CleanupEndMs == 0 {
		return 1000 * seconds[inARow]
	}
	wait := 1000 * seconds[max(0, inARow-1)]
	endMs := p.CleanupEndMs
	if total := p.Registration.Policy.TotalMs; total > 0 {
		endMs = min(endMs, p.BeganMs+total)
	}
	return min(wait, max(1000, (endMs-min(endMs, s.LeaseTimeMs))/2))
}

// endLease records the past lease, at most once. See spec 3.21.
func (s *State) endLease(p *Process, failure registry.RunFailure) {
	if !p.Lease.Held || p.Lease.Over {
		return
	}
	p.Lease.Over = true
	all := append(slices.Clone(p.Runs.PastLeases), registry.PastLease{
		OwnerID: p.Lease.Owner.OwnerID, FencingToken: p.Lease.Fencing, ClaimedAtMs: p.Lease.ClaimedAtMs, EndedAtMs: s.ClockMs,
		Code: failure.Code, Message: failure.Message[:min(len(failure.Message), 256)],
	})
	p.Runs.PastLeases = all[max(0, len(all)-8):]
}

// releaseForRetry models spec A25.
func (s *State) releaseForRetry(op ReleaseForRetry) Answer {
	p := s.Processes[op.Completion.ProcessID]
	if p == nil || !p.isHeldUnder(op.Completion) {
		return Answer{}
	}
	if p.State == registry.StateRunning && !p.Lease.Over {
		p.wake()
	}
	if outdates(op, p) {
		s.failAs(p, *op.Retry.Failure, true)
		p.wake()
		p.Runs.Journal, p.Runs.Language = registry.JournalTrace, ""
	} else if op.Retry.Failure != nil {
		s.failAs(p, *op.Retry.Failure, op.Retry.Uncounted)
	} else if op.Retry.NotBefore == (registry.Moment{}) {
		s.releaseUnproven(p)
	} else {
		s.releaseToWait(p)
	}
	if op.Retry.Unstarted && p.Runs.Attempts == 1 && len(p.Runs.PastLeases) == 0 {
		p.Runs.Attempts, p.Lease.Over = 0, true
		if !p.InheritsVersion {
			p.Runs.Workflow, p.Runs.HandlerVersion = "", p.lowestVersion()
		}
		p.Runs.Language = p.markedLanguage()
	}
	s.release(p)
	if op.Retry.NotBefore != (registry.Moment{}) && p.State == registry.StateRunning && p.CleanupEndMs == 0 {
		s.waitUntil(p, op.Retry.NotBefore)
	}
	return Answer{}
}

// park models spec A25.
func (s *State) park(op Park) Answer {
	p, parking := s.Processes[op.Completion.ProcessID], op.Parking
	if p == nil || !p.isHeldUnder(op.Completion) {
		return Answer{}
	}
	if p.State == registry.StateRunning {
		if p.Registration.Disposition == registry.OwnerBound && p.FirstStarted != nil {
			return refuse(registry.CodeInvalidArgument, op.Completion.ProcessID)
		}
		come := slices.ContainsFunc(p.Events, func(e Event) bool { return signalledBy(parking, e.ProcessEvent) })
		ended := false
		if parking.ProcessID != "" {
			awaited := s.Processes[parking.ProcessID]
			if awaited == nil {
				return refuse(registry.CodeNotFound, parking.ProcessID)
			}
			ended = awaited.State != registry.StateRunning
		}
		if id := s.strangerIn(p, parking.Children); id != "" {
			return refuse(registry.CodeInvalidArgument, id)
		}
		s.waitUntil(p, parking.Until)
		p.WokenBy, p.Runs.LateCall, p.FallbackMs = "", nil, s.LeaseTimeMs+30_000
		if ended {
			s.wakeBy(p, parking.ProcessID)
		} else if come || parking.Until.AtMs > 0 && parking.Until.AtMs <= s.ClockMs {
			p.wake()
		} else {
			parking.Until = registry.Moment{}
			p.Runs.Parked = &parking
			s.awaitChildren(p, func(string) bool { return true })
		}
	}
	s.releaseToWait(p)
	s.endLease(p, registry.RunFailure{})
	s.vacate(p)
	s.Revision++
	return Answer{}
}

// updateProcess models spec A25.
func (s *State) updateProcess(op UpdateProcess) Answer {
	if op.Change.Suspension != nil {
		return s.updateSuspension(op.ProcessID, *op.Change.Suspension)
	}
	return s.withRunning(op.ProcessID, func(p *Process) Answer {
		var further []registry.ProcessEventType
		for _, t := range op.Change.EventTypes {
			declared := p.declared(t.Name)
			if declared == nil {
				further = append(further, t)
			} else if !rules.SameEventType(*declared, t) {
				a := refuse(registry.CodeAlreadyExists, op.ProcessID)
				a.Fields.EventType = t.Name
				return a
			}
		}
		if op.Change.Policy == nil && op.Change.NotBefore == nil && further == nil && op.Change.LimitKeys == nil && !op.Change.Lenient {
			return p.recordAnswer()
		}
		if further != nil {
			core := len(p.Registration.EventTypes) - 7
			p.Registration.EventTypes = slices.Concat(p.Registration.EventTypes[:core], further, p.Registration.EventTypes[core:])
		}
		if op.Change.Policy != nil {
			p.Registration.Policy = *op.Change.Policy
		}
		if op.Change.LimitKeys != nil {
			p.Registration.LimitKeys = op.Change.LimitKeys.Keys
		}
		if op.Change.NotBefore != nil {
			s.waitUntil(p, *op.Change.NotBefore)
			p.Runs.LateCall = nil
			p.LostLeases = min(1, p.LostLeases)
		}
		p.Runs.Lenient = p.Runs.Lenient || op.Change.Lenient
		if (op.Change.Lenient || op.Change.NotBefore != nil) && p.Runs.Journal == registry.JournalTrace {
			p.Runs.Journal = ""
		}
		s.changed(p)
		return p.recordAnswer()
	})
}

// failureTexts has the messages that spec A28 defines.
var failureTexts = map[string]string{
	"lease_expired":   "the lease ran out: its holder was gone, or did not renew it",
	"holder_died":     "the program that ran the process died",
	"attempt_timeout": "the attempt took longer than it may",
}

// EndExhausted models the leader failing processes that are out of retries or time (spec A28). It
// skips a process that has changed since the leader read it.
type EndExhausted struct{ Seen []*registry.ProcessRecord }

func (op EndExhausted) step(s *State) Answer {
	for _, seen := range op.Seen {
		p := s.Processes[seen.ID]
		if p == nil || p.State != registry.StateRunning || s.live(p.Lease) || !s.isExhausted(p) ||
			p.Revision != seen.Revision || p.Runs.Failures != seen.Runs.Failures {
			continue
		}
		output := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassTimeout, Code: "timeout", Message: "the process took longer than it may"}
		if most := p.Registration.Policy.MaxFailures; most > 0 && p.Runs.Failures >= most {
			output.Code, output.Message = p.Runs.LastFailure.Code, cmp.Or(p.Runs.LastFailure.Message, failureTexts[p.Runs.LastFailure.Code])
			if output.Code != "attempt_timeout" {
				output.Class = registry.ClassExecution
			}
		} else if p.dependsOnOwner() { // A35
			output = registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{
				Writer: registry.WriterSweep, Owner: &p.FirstStarted.Owner, EpochMs: p.UpdatedAtMs,
			}}
		}
		if request := p.Runs.Cancellation; request != nil && (request.ByParent || p.cleanupMs() > 0) { // A34
			output = registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: strings.TrimSpace(request.Reason + " (cleanup did not finish)")}
		}
		s.endByStore(p, output)
	}
	return Answer{}
}

// WorkCounts models spec A25.
type WorkCounts struct{}

func (WorkCounts) step(s *State) Answer {
	counts := map[string]registry.WorkCount{}
	for _, p := range s.Processes {
		if p.State != registry.StateRunning || p.IsLock() {
			continue
		}
		kind := p.Registration.Identity.Kind
		count := counts[kind]
		count.Kind = kind
		switch {
		case s.isReady(p):
			count.Ready++
			if count.OldestReadyMs == 0 || p.CreatedAtMs < count.OldestReadyMs {
				count.OldestReadyMs = p.CreatedAtMs
			}
		case !s.isIdle(p):
			count.Running++
		default:
			count.Waiting++
		}
		if len(s.heldBackBy(p)) > 0 {
			count.HeldBack++
		}
		if p.isFailing() {
			count.Failing++
		}
		count.Questions += openQuestions(p.Events)
		counts[kind] = count
	}
	var a Answer
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		a.Work = append(a.Work, counts[kind])
	}
	return a
}

// signalledBy reports whether an event is one that a process waits for. A cancellation request
// always is.
func signalledBy(p registry.Parking, e registry.ProcessEvent) bool {
	return e.Sequence > p.AfterSequence && (e.EventType == "process.cancel_requested" || slices.Contains(p.EventTypes, e.EventType))
}
