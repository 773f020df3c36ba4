package model

import "github.com/holdfast-registry/holdfast/registry"

// live models spec A4.
func (s *State) live(l Lease) bool { return l.Held && l.EndMs > s.LeaseTimeMs }

// leaseOf is the lease as callers see it. See spec A4.
func (s *State) leaseOf(p *Process) *registry.ProcessLease {
	l := p.Lease
	return &registry.ProcessLease{
		ProcessID: p.Registration.ID, Owner: l.Owner, LeaseToken: l.Token, FencingToken: l.Fencing, ClaimedAtMs: l.ClaimedAtMs,
		ExpiresAtMs: s.ClockMs + l.EndMs - s.LeaseTimeMs,
	}
}

func sameIncarnation(a, b registry.LeaseOwnerIdentity) bool {
	return a.OwnerID == b.OwnerID && a.IncarnationID == b.IncarnationID
}

// ClaimProcessLease models spec 5.26 with A6. Token is the one that the implementation chose, if it
// granted a lease.
type ClaimProcessLease struct {
	ProcessID string
	Owner     registry.LeaseOwnerIdentity
	TTLMs     uint64
	Token     string
}

func (op ClaimProcessLease) step(s *State) Answer {
	return s.withClaimable(op.ProcessID, func(p *Process) Answer { return s.claim(p, op, p.plainBound()) })
}

// claim grants or extends a lease. bound is how many holders the claim allows, or 0. See spec 20.
func (s *State) claim(p *Process, op ClaimProcessLease, bound uint32) Answer {
	switch {
	case !s.live(p.Lease):
		return s.withinBound(p, bound, func() Answer { return s.grantLease(p, op.Owner, op.TTLMs, op.Token) })
	case sameIncarnation(p.Lease.Owner, op.Owner) && !s.isLastLease(p):
		return s.withinBound(p, bound, func() Answer { return s.setLeaseEnd(p, op.TTLMs) })
	}
	return s.busy(p)
}

// ReclaimProcessLease models spec 5.27 with A5 and A6.
type ReclaimProcessLease struct {
	ProcessID string
	Owner     registry.LeaseOwnerIdentity
	Observed  registry.ProcessLease
	Verdict   registry.HolderVerdict
	TTLMs     uint64
	Token     string
}

func (op ReclaimProcessLease) step(s *State) Answer {
	return s.withClaimable(op.ProcessID, func(p *Process) Answer {
		// A live lease of the caller is busy too.
		if s.live(p.Lease) && !op.mayTake(p.Lease) {
			return s.busy(p)
		}
		return s.withinBound(p, p.plainBound(), func() Answer {
			if s.live(p.Lease) {
				s.loseLease(p)
				s.fail(p, registry.RunFailure{Code: "holder_died"})
			}
			return s.grantLease(p, op.Owner, op.TTLMs, op.Token)
		})
	})
}

// mayTake ignores the claim and expiry times of the observed lease.
func (op ReclaimProcessLease) mayTake(l Lease) bool {
	holder, claimant := l.Owner.Liveness, op.Owner.Liveness
	return op.Observed.ProcessID == op.ProcessID && sameIncarnation(op.Observed.Owner, l.Owner) &&
		op.Observed.LeaseToken == l.Token && op.Observed.FencingToken == l.Fencing &&
		op.Verdict == registry.VerdictDead &&
		holder.Kind == registry.LivenessLocalProcess && claimant.Kind == registry.LivenessLocalProcess &&
		holder.HostID == claimant.HostID && holder.BootID == claimant.BootID
}

// withRunning calls do for an unfinished process. See spec A6.
func (s *State) withRunning(id string, do func(p *Process) Answer) Answer {
	return s.withProcess(id, func(p *Process) Answer {
		if p.State != registry.StateRunning {
			return p.refuseTerminal()
		}
		return do(p)
	})
}

func (s *State) grantLease(p *Process, owner registry.LeaseOwnerIdentity, ttlMs uint64, token string) Answer {
	s.Fencing++
	p.Leased = true
	p.Lease = Lease{Held: true, Owner: owner, Token: token, Fencing: s.Fencing, ClaimedAtMs: s.ClockMs, BeganMs: s.LeaseTimeMs, Keys: p.keys()}
	return s.setLeaseEnd(p, ttlMs)
}

func (s *State) setLeaseEnd(p *Process, ttlMs uint64) Answer {
	p.Lease.EndMs = s.LeaseTimeMs + ttlMs
	p.Lease.Over = ttlMs == 0
	s.endProbation(p)
	s.Revision++
	return Answer{Lease: s.leaseOf(p)}
}

func (s *State) busy(p *Process) Answer { return Answer{Lease: s.leaseOf(p), Busy: true} }

// renewProcessLease models spec 5.28.
func (s *State) renewProcessLease(op RenewProcessLease) Answer {
	id := op.Lease.ProcessID
	p := s.Processes[id]
	if p == nil || !s.live(p.Lease) || !sameIncarnation(p.Lease.Owner, op.Lease.Owner) ||
		p.Lease.Token != op.Lease.LeaseToken || p.Lease.Fencing != op.Lease.FencingToken {
		return refuse(registry.CodeLeaseExpired, id)
	}
	if s.isLastLease(p) {
		p.Lease.Isolated, p.Lease.LostBefore = false, 0
		return refuse(registry.CodeLeaseExpired, id)
	}
	s.setLeaseEnd(p, op.TTLMs)
	// The response is the lease that the caller sent, with the new expiry.
	lease := op.Lease
	lease.ExpiresAtMs = s.ClockMs + op.TTLMs
	return Answer{Lease: &lease}
}

// GetProcessLease models spec 5.29 with A7.
type GetProcessLease struct{ ProcessID string }

func (op GetProcessLease) step(s *State) Answer {
	p := s.Processes[op.ProcessID]
	if p == nil || !p.Lease.Held {
		return Answer{}
	}
	return Answer{Lease: s.leaseOf(p)}
}

// completeProcessLease models spec 5.30.
func (s *State) completeProcessLease(op CompleteProcessLease) Answer {
	p := s.Processes[op.Completion.ProcessID]
	if p != nil && p.isHeldUnder(op.Completion) {
		s.releaseUnproven(p)
		s.release(p)
	}
	return Answer{}
}

func (p *Process) isHeldUnder(c registry.ProcessLeaseCompletion) bool {
	return p.Lease.Held && p.Lease.Token == c.LeaseToken
}

// release frees the lease. An attempt that took too long has failed. See spec A28.
func (s *State) release(p *Process) {
	if s.tookTooLong(p) {
		s.fail(p, registry.RunFailure{Code: "attempt_timeout"})
	}
	if s.HasVersions && s.live(p.Lease) && !p.Lease.Over && len(p.Runs.FailingSteps) > 0 && p.Runs.LateCall == nil {
		p.Runs.LateCall = &registry.LateCall{}
	}
	s.endLease(p, registry.RunFailure{})
	s.vacate(p)
	s.Revision++
}

// CheckFence models spec A24.
type CheckFence struct {
	ProcessID    string
	FencingToken uint64
}

func (op CheckFence) step(s *State) Answer {
	return s.withProcess(op.ProcessID, func(p *Process) Answer {
		status := registry.FenceStatus{FencingToken: p.Lease.Fencing}
		status.Current = p.Lease.Held && p.Lease.Fencing == op.FencingToken
		status.TimedOut = p.State == registry.StateRunning && s.isOutOfTime(p)
		if status.Current && s.live(p.Lease) {
			status.Live, status.LeaseTimeLeftMs = true, p.Lease.EndMs-s.LeaseTimeMs
		}
		return Answer{Fence: &status}
	})
}
