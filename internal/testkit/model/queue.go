package model

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// ClaimNext models spec A25 without waiting. Tokens are those that the implementation chose for the
// leases that it granted. The model does not return fewer processes when records are large.
type ClaimNext struct {
	Owner  registry.LeaseOwnerIdentity
	TTLMs  uint64
	Limit  int
	Kinds  []string
	Tokens []string
	Start  bool `json:",omitempty"`
	// Prefetch is how many of the last grants are only for processes that may be prefetched.
	Prefetch        int                        `json:",omitempty"`
	HandlerVersions []registry.HandlerVersion  `json:",omitempty"`
	Workflows       []registry.WorkflowHandler `json:",omitempty"`
	DerivesKeys     bool                       `json:",omitempty"`
	IsolateCrashes  bool                       `json:",omitempty"`
	LargeValues     bool                       `json:",omitempty"`
	Language        string                     `json:",omitempty"`
}

func (op ClaimNext) step(s *State) Answer {
	before := s.Revision
	for _, needs := range s.UnservedFor(op) {
		delete(s.Limits.Unserved, needs)
	}
	var a Answer
	for i := range op.Limit {
		ready := s.ReadyFor(op)
		if len(ready) == 0 || s.StopsClaims(ready[0]) {
			break
		}
		p := ready[0]
		if i >= op.Limit-op.Prefetch && !s.mayPrefetch(p) {
			break
		}
		p.Runs.Workflow, p.Runs.HandlerVersion = op.markOf(p)
		lease := s.grantLease(p, op.Owner, op.TTLMs, op.Tokens[i]).Lease
		if p.Runs.Workflow == "" {
			p.Runs.Language, p.Lease.HasLanguage = op.Language, op.Language != ""
		}
		s.Revision = before + 1 // one write
		if op.IsolateCrashes && s.HasVersions {
			p.Lease.Isolated, p.Lease.LostBefore, p.LostLeases = true, p.LostLeases, 0
		}
		grant := s.pastGrant(p)
		s.countStart(p)
		s.recordGrant(p, grant)
		asked := slices.ContainsFunc(p.Events, func(e Event) bool { return e.EventType == "process.cancel_requested" })
		newWorkflow := p.Runs.Workflow != "" && p.Runs.Attempts == 0 && len(p.Runs.PastLeases) == 0
		if op.Start && p.Registration.Disposition == registry.Rerunnable && (p.FirstStarted == nil || newWorkflow) && !asked {
			p.FirstStarted, p.UpdatedAtMs, p.Revision = &registry.ProcessStarted{Owner: op.Owner, StartedAtMs: s.ClockMs}, s.ClockMs, s.Revision
		}
		p.Runs.Attempts++
		p.wake()
		a.Claims = append(a.Claims, registry.ClaimedProcess{Lease: *lease, Record: *p.recordAnswer().Record, Attempt: p.Runs.Attempts, EmptyLog: len(p.Events) == 0})
	}
	return a
}

// mayPrefetch models spec 5.33.
func (s *State) mayPrefetch(p *Process) bool {
	for _, key := range p.keys() {
		if inForce, _ := s.inForce(key); inForce.Limit != nil && !ignoresClaims(*inForce.Limit) {
			return false
		}
	}
	policy := p.Registration.Policy
	return p.Registration.Disposition == registry.Rerunnable && p.Runs.Attempts == 0 && len(p.Runs.PastLeases) == 0 && p.Runs.Cancellation == nil &&
		policy.MaxFailures != 1 && policy.AttemptMs == 0 && policy.TotalMs == 0 && policy.CleanupMs == 0
}

// FinishProcesses models spec 5.48.
type FinishProcesses struct{ Ends []registry.ProcessEnd }

func (op FinishProcesses) step(s *State) (a Answer) {
	for _, end := range op.Ends {
		code := s.completeProcess(CompleteProcess{ProcessID: end.ProcessID, Output: end.Output, Fence: &end.Fence}, end.LargeResult).Code
		a.Ends = append(a.Ends, code)
		if code == 0 {
			s.release(s.Processes[end.ProcessID])
		}
	}
	return a
}

// Ready returns the processes that ClaimNext may dispatch, ordered by priority, reservation,
// round-robin position and registration. An empty list of kinds matches all.
func (s *State) Ready(kinds []string) []*Process {
	var ready []*Process
	for _, p := range s.Processes {
		if p.IsOf(kinds) && (s.isReady(p) || s.hasReadyReservation(p)) {
			ready = append(ready, p)
		}
	}
	place := func(p *Process) []uint64 {
		if s.hasReadyReservation(p) {
			return []uint64{0, p.Life}
		}
		return s.placeOf(p)
	}
	slices.SortFunc(ready, func(a, b *Process) int {
		return cmp.Or(cmp.Compare(b.Registration.Policy.Priority, a.Registration.Policy.Priority), slices.Compare(place(a), place(b)))
	})
	return ready
}

// IsOf reports whether a process has one of the kinds. An empty list matches all.
func (p *Process) IsOf(kinds []string) bool {
	return len(kinds) == 0 || slices.Contains(kinds, p.Registration.Identity.Kind)
}

func (s *State) isReady(p *Process) bool { return s.isDue(p) && len(s.heldBackBy(p)) == 0 }

func (s *State) isDue(p *Process) bool {
	return p.State == registry.StateRunning && p.AbandonRequest == nil && s.isIdle(p) && !s.waits(p) && !s.isExhausted(p) && s.serialWait(p) == nil
}

// isIdle reports whether no worker is running a process. See spec A28.
func (s *State) isIdle(p *Process) bool {
	mayRun := p.Registration.Disposition == registry.Rerunnable ||
		p.Registration.Disposition == registry.OwnerBound && p.FirstStarted == nil
	return mayRun && !s.live(p.Lease)
}

// NeedsTime reports whether the clock must keep advancing, because a lease or session is live or
// something is due later. See spec A4, A9 and A25.
func (s *State) NeedsTime() bool {
	for _, p := range s.Processes {
		if s.live(p.Lease) || p.Temporary || p.isProvisional() || p.Runs.NotBeforeMs > 0 && s.waits(p) || p.State == registry.StateRunning && (p.Registration.Policy.TotalMs > 0 || p.CleanupEndMs > 0) && !s.isOutOfTime(p) {
			return true
		}
	}
	for id := range s.Sessions {
		if s.session(id) != nil {
			return true
		}
	}
	return s.limitsNeedTime()
}
