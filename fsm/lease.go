package fsm

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// lease is a held lease. Its fencing token is stored in the process, so that it survives a release.
type lease struct {
	Owner       registry.LeaseOwnerIdentity `codec:"1"`
	Token       string                      `codec:"2,omitempty"`
	ClaimedAtMs uint64                      `codec:"3,omitempty"`
	// EndMs is the expiry, in lease time.
	EndMs uint64 `codec:"4,omitempty"`
	// Caller is who claimed it, in a cluster with TLS. Only that caller may claim it again, take it
	// over from a dead incarnation, or see its token.
	Caller string `codec:"5,omitempty"`
	// Over means that the lease has expired and its attempt has been counted.
	Over bool `codec:"6,omitempty"`
	// BeganMs is the lease time at which it was granted.
	BeganMs uint64 `codec:"7,omitempty"`
	// Keys are the process's limit keys at the time of the grant. The lease holds a slot under
	// each.
	Keys []string `codec:"8,omitempty,format=2"`
	// Isolated means that it was granted by a claim with IsolateCrashes. LostBefore is then how many such
	// leases in a row were lost before it, up to suspectAfter.
	LostBefore uint8 `codec:"9,omitempty,format=4"`
	Isolated   bool  `codec:"10,omitempty,format=4"`
	// SettledRun is the highest number of a step's run that this lease has settled.
	SettledRun uint64 `codec:"11,omitempty,format=4"`
	// Bound is how many holders its name may have, or 0 if the claim has set no bound.
	Bound uint32 `codec:"12,omitempty,format=8"`
	// TTLMs is that of the last grant or renewal, for a disaster recovery.
	TTLMs uint64 `codec:"13,omitempty,format=8"`
	// HasLanguage means that it was granted by a claim with a language, for a plain handler.
	HasLanguage bool `codec:"14,omitempty,format=8"`
}

// ClaimProcessLease is the command for spec 5.26. LeaseToken is the token to use if a lease is
// granted.
type ClaimProcessLease struct {
	ProcessID  string                      `codec:"1,omitempty"`
	Owner      registry.LeaseOwnerIdentity `codec:"2"`
	TTLMs      uint64                      `codec:"3,omitempty"`
	LeaseToken string                      `codec:"4,omitempty"`
	// LargeValues means that the claimant can read them.
	LargeValues bool `codec:"5,omitempty,format=3"`
	// Lock means that the claim is for a call of AcquireLock, and Slots is that call's number of slots.
	Lock  bool   `codec:"6,omitempty,format=8"`
	Slots uint32 `codec:"7,omitempty,format=8"`
}

// ReclaimProcessLease is the command for spec 5.27. Observed is the lease that the claimant saw,
// and Verdict is what it found out about the holder.
type ReclaimProcessLease struct {
	ProcessID  string                      `codec:"1,omitempty"`
	Owner      registry.LeaseOwnerIdentity `codec:"2"`
	TTLMs      uint64                      `codec:"3,omitempty"`
	LeaseToken string                      `codec:"4,omitempty"`
	Observed   registry.ProcessLease       `codec:"5"`
	Verdict    registry.HolderVerdict      `codec:"6,omitempty"`
	// LargeValues means that the claimant can read them.
	LargeValues bool `codec:"7,omitempty,format=3"`
}

// RenewProcessLease is the command for spec 5.28.
type RenewProcessLease struct {
	ProcessID     string `codec:"1,omitempty"`
	OwnerID       string `codec:"2,omitempty"`
	IncarnationID string `codec:"3,omitempty"`
	LeaseToken    string `codec:"4,omitempty"`
	FencingToken  uint64 `codec:"5,omitempty"`
	TTLMs         uint64 `codec:"6,omitempty"`
}

// CompleteProcessLease is the command for spec 5.30.
type CompleteProcessLease struct {
	ProcessID  string `codec:"1,omitempty"`
	LeaseToken string `codec:"2,omitempty"`
}

func (*ClaimProcessLease) Kind() Kind    { return KindClaimProcessLease }
func (*ReclaimProcessLease) Kind() Kind  { return KindReclaimProcessLease }
func (*RenewProcessLease) Kind() Kind    { return KindRenewProcessLease }
func (*CompleteProcessLease) Kind() Kind { return KindCompleteProcessLease }

func (c *ClaimProcessLease) processes() []string    { return []string{c.ProcessID} }
func (c *ReclaimProcessLease) processes() []string  { return []string{c.ProcessID} }
func (c *RenewProcessLease) processes() []string    { return []string{c.ProcessID} }
func (c *CompleteProcessLease) processes() []string { return []string{c.ProcessID} }

// apply grants a new lease if the old one is free, released or expired, even if it was the caller's
// own. See spec A6.
func (c *ClaimProcessLease) apply(s *state, command Command) Result {
	p, refusal := s.leasable(c.ProcessID, c.LargeValues)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	live := s.live(p.lease)
	if live && (!p.lease.Owner.SameIncarnation(c.Owner) || p.lease.Caller != command.Caller.name() || s.lastLease(p)) {
		return s.busy(command, p)
	}
	bound := p.boundOf(c.Lock, c.Slots)
	// The bound of an extension is checked too, because the holder may have reclaimed the lease without one.
	return s.withinBound(p, command, bound, func() Result {
		var next *process
		if live {
			next = s.extended(p, c.TTLMs)
		} else {
			next = s.withNewLease(p, command, c.Owner, c.LeaseToken, c.TTLMs)
		}
		if c.Lock {
			next.lease.Bound = smallerBound(next.lease.Bound, bound)
			next.convertToLock()
		}
		return s.putLease(p, next)
	})
}

// apply returns Busy to a claimant that already holds the live lease. See spec A5 and A6.
func (c *ReclaimProcessLease) apply(s *state, command Command) Result {
	p, refusal := s.leasable(c.ProcessID, c.LargeValues)
	switch {
	case refusal != nil:
		return Result{Refusal: refusal}
	case s.live(p.lease) && (!c.mayTake(p) || p.lease.Caller != command.Caller.name()):
		return s.busy(command, p)
	}
	return s.withinBound(p, command, p.boundOf(false, 0), func() Result {
		return s.putLease(p, s.withNewLease(p, command, c.Owner, c.LeaseToken, c.TTLMs))
	})
}

// withNewLease returns the next version of a process. Any existing lease has expired, or its holder has died.
func (s *state) withNewLease(old *process, c Command, owner registry.LeaseOwnerIdentity, token string, ttlMs uint64) *process {
	p := *old
	switch {
	case s.live(p.lease):
		p.countLostLease()
		s.fail(&p, registry.RunFailure{Code: registry.FailureHolderDied})
	case p.leased():
		s.runOut(&p)
	}
	s.grantLease(&p, c, owner, token, ttlMs)
	return &p
}

// lastLease reports whether a timeout prevents the lease from being renewed.
func (s *state) lastLease(p *process) bool { return !p.ended() && (p.outOfTime || s.tooLong(p)) }

// mayTake reports whether the claimant observed the current lease, could check its holder, and
// found it dead. Claim and expiry times are not compared, so a last renewal by the dead holder does
// not block the takeover. The fencing token identifies the lease, since the claimant may not know
// the lease token.
func (c *ReclaimProcessLease) mayTake(p *process) bool {
	seen, held := &c.Observed, p.lease
	return c.Verdict == registry.VerdictDead &&
		seen.ProcessID == p.id && held.Owner.SameIncarnation(seen.Owner) &&
		(seen.LeaseToken == "" || seen.LeaseToken == held.Token) && seen.FencingToken == p.fencing &&
		held.Owner.Liveness.SameHost(c.Owner.Liveness)
}

// leasable returns the process if it can be leased: it is unfinished, has its serial key if any,
// and has no large values unless the claimant can read them.
func (s *state) leasable(id string, largeValues bool) (*process, *registry.Error) {
	p, ok := s.processes.Get(id)
	if !ok {
		return nil, notFound(id)
	}
	if p.ended() {
		return nil, alreadyTerminal(p)
	}
	if p.queuedBehind {
		return nil, refuse(registry.CodeBusy, registry.Fields{ProcessID: id, Field: fieldSerialKey}).Refusal
	}
	if p.hasLargeValues() && !largeValues {
		return nil, rules.LargeValueUnsupported(id)
	}
	return p, nil
}

// busy returns the conflicting live lease.
func (s *state) busy(c Command, p *process) Result {
	shown := s.show(p)
	if p.lease.Caller != c.Caller.name() {
		shown.LeaseToken = ""
	}
	return Result{Lease: shown, Busy: true}
}

// extended returns the next version of a process, whose lease expires ttlMs from now. That may shorten it.
func (s *state) extended(p *process, ttlMs uint64) *process {
	next, extended := *p, *p.lease
	extended.EndMs = addClamped(s.LeaseTimeMs, ttlMs, 0)
	extended.Over = ttlMs == 0
	extended.TTLMs = s.ttlToStore(ttlMs)
	if s.passedProbation(p) {
		extended.LostBefore = suspectAfter - 1 // another loss makes it a suspect again
	}
	next.lease = &extended
	return &next
}

// putLease stores a new version of a process whose lease changed, and returns that lease.
func (s *state) putLease(old, p *process) Result {
	kind := registry.ChangeLease
	if old.lease != nil && old.fencing == p.fencing {
		kind = registry.ChangeLeaseExtended
	}
	s.changed(p, kind, 0)
	s.put(old, p)
	return Result{Lease: s.show(p)}
}

// grantLease grants a lease with the next fencing token. The counter is global rather than per
// process, so that no release, expiry, prune or new generation can reset it.
func (s *state) grantLease(p *process, c Command, owner registry.LeaseOwnerIdentity, token string, ttlMs uint64) {
	s.Fencing++
	p.fencing = s.Fencing
	p.lease = &lease{
		Owner: owner, Token: token, ClaimedAtMs: s.ClockMs, Caller: c.Caller.name(),
		BeganMs: s.LeaseTimeMs, EndMs: addClamped(s.LeaseTimeMs, ttlMs, 0), Over: ttlMs == 0, Keys: p.limitKeys(),
		TTLMs: s.ttlToStore(ttlMs),
	}
}

func (c *RenewProcessLease) apply(s *state, _ Command) Result {
	p, ok := s.processes.Get(c.ProcessID)
	caller := registry.LeaseOwnerIdentity{OwnerID: c.OwnerID, IncarnationID: c.IncarnationID}
	if !ok || !s.live(p.lease) || !p.lease.Owner.SameIncarnation(caller) || p.lease.Token != c.LeaseToken || p.fencing != c.FencingToken {
		return refuse(registry.CodeLeaseExpired, registry.Fields{ProcessID: c.ProcessID})
	}
	if s.lastLease(p) {
		s.clearSuspicion(p)
		return refuse(registry.CodeLeaseExpired, registry.Fields{ProcessID: c.ProcessID, Field: "policy"})
	}
	return s.putLease(p, s.extended(p, c.TTLMs))
}

// A stale token, an unknown process and a repeat change nothing and are no
// error.
func (c *CompleteProcessLease) apply(s *state, _ Command) Result {
	if old := s.heldUnder(c.ProcessID, c.LeaseToken); old != nil {
		s.giveBack(old)
	}
	return Result{}
}

// giveBack releases the lease and stores the process.
func (s *state) giveBack(old *process) {
	p := *old
	s.keepSuspicion(&p)
	s.release(&p)
	s.changed(&p, registry.ChangeLease, 0)
	s.put(old, &p)
}

// heldUnder returns a process if it has a lease with this token.
func (s *state) heldUnder(id, token string) *process {
	if p, ok := s.processes.Get(id); ok && p.lease != nil && p.lease.Token == token {
		return p
	}
	return nil
}

// live reports whether a lease is held and unexpired.
func (s *state) live(l *lease) bool { return l != nil && l.EndMs > s.LeaseTimeMs }

// show returns the public form of a lease, with its expiry on the cluster clock.
func (s *state) show(p *process) *registry.ProcessLease {
	l := p.lease
	return &registry.ProcessLease{
		ProcessID: p.id, Owner: l.Owner, LeaseToken: l.Token, FencingToken: p.fencing, ClaimedAtMs: l.ClaimedAtMs,
		ExpiresAtMs: addClamped(s.ClockMs, l.EndMs, s.LeaseTimeMs),
	}
}

// addClamped returns base + (plus - minus), kept within what a uint64 holds.
func addClamped(base, plus, minus uint64) uint64 {
	if plus >= minus {
		sum := base + (plus - minus)
		if sum < base {
			return ^uint64(0)
		}
		return sum
	}
	if minus-plus > base {
		return 0
	}
	return base - (minus - plus)
}

// Lease returns the held lease of a process, even if it has expired, or nil. Only the holder and
// operators see the lease token. See spec 5.29 and A23.
func (v View) Lease(id string, caller *registry.Caller) *registry.ProcessLease {
	p, ok := v.state.processes.Get(id)
	if !ok || p.lease == nil {
		return nil
	}
	shown := v.state.show(p)
	if caller != nil && caller.Role != registry.RoleOperator && caller.Name != p.lease.Caller {
		shown.LeaseToken = ""
	}
	return shown
}

// CheckFence reports whether a fencing token belongs to the current lease. See spec A24.
func (v View) CheckFence(id string, fencingToken uint64) (registry.FenceStatus, error) {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return registry.FenceStatus{}, notFound(id)
	}
	status := registry.FenceStatus{Current: p.lease != nil && p.fencing == fencingToken, FencingToken: p.fencing}
	status.RestoredFromMs = v.state.restoredFromMs(p)
	status.TimedOut = p.outOfTime && !p.ended()
	if status.Current && v.state.live(p.lease) {
		status.Live = true
		status.LeaseTimeLeftMs = p.lease.EndMs - v.state.LeaseTimeMs
	}
	return status, nil
}
