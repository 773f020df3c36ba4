package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// A job that crashes its worker takes the leases of all jobs beside it along, and after the backoff
// they would all meet in the next worker again. So a process whose last two leases were lost is a
// suspect, and a worker that asks for it runs one suspect at a time. See spec A25.

const (
	suspectAfter = 2
	// These bound the time for which a suspect keeps the others from its worker.
	minProbationMs = 60 * 1000
	maxProbationMs = 60 * 60 * 1000
)

// isolate moves the count of lost leases into a new lease, so that the end of that lease resets it. The
// lease that a sweep takes by ID does not.
func (p *process) isolate() {
	p.lease.Isolated, p.lease.LostBefore = true, p.lostLeases
	p.lostLeases = 0
}

// countLostLease notes that the current lease has expired or that its holder has died.
func (p *process) countLostLease() {
	if p.lease.Isolated && !p.ended() {
		p.lostLeases = min(suspectAfter, p.lease.LostBefore+1)
	}
}

// keepSuspicion is called for a release that says nothing about the process, as in a shutdown. The second
// in a row ends the suspicion, or frequent restarts would give every turn to the same suspect.
func (s *state) keepSuspicion(p *process) {
	if !p.runsAsSuspect() || s.tooLong(p) {
		return
	}
	p.lostLeases = suspectAfter
	if past := p.runs().PastLeases; len(past) > 0 && past[len(past)-1].Code == "" {
		p.lostLeases--
	}
}

// keepLosses is called for a suspension or a delay. The process will wake beside the culprit, so one more
// loss makes it a suspect again. It remains one if it cannot afford that loss.
func (p *process) keepLosses() {
	if !p.leased() || p.ended() {
		return
	}
	p.lostLeases = p.lease.LostBefore
	if p.runs().Failures+1 != p.common.Policy.MaxFailures {
		p.lostLeases = min(p.lostLeases, suspectAfter-1)
	}
}

// suspect counts the losses of a cleanup anew, because its time runs out while it waits.
func (p *process) suspect() bool {
	if p.lostLeases < suspectAfter || p.ended() {
		return false
	}
	if !p.cleaningUp() {
		return true
	}
	failures := 0
	for _, past := range p.runs().PastLeases {
		if past.Code != "" && past.ClaimedAtMs >= p.cancellation().AtMs {
			failures++
		}
	}
	return failures >= suspectAfter
}

// passedProbation reports whether a running suspect must stop excluding the others. It may be waiting for
// a child that is one of them, and otherwise has outlived the crash by far, and may never finish.
func (s *state) passedProbation(p *process) bool {
	if p.lease.LostBefore < suspectAfter {
		return false
	}
	if s.trees.descendants[p.firstLife()].Running > 0 {
		return true
	}
	var lastFailedMs uint64
	for _, past := range p.runs().PastLeases {
		if past.Code != "" {
			lastFailedMs = addClamped(past.EndedAtMs, 0, past.ClaimedAtMs)
		}
	}
	probationMs := min(max(2*lastFailedMs, minProbationMs), maxProbationMs)
	return addClamped(s.ClockMs, 0, p.lease.ClaimedAtMs) > probationMs
}

// clearSuspicion is called for a renewal that a timeout rejects. The lease of a hung handler will expire,
// but its worker is alive. As a suspect, the process would keep the others waiting through each attempt.
func (s *state) clearSuspicion(old *process) {
	if !old.lease.Isolated {
		return
	}
	p := *old
	p.lease = new(*old.lease)
	p.lease.Isolated, p.lease.LostBefore = false, 0
	s.put(old, &p)
}

// workerOf identifies a worker across its kinds.
func workerOf(owner *registry.LeaseOwnerIdentity, caller string) holder {
	return holder{ownerID: owner.OwnerID, hostID: owner.Liveness.HostID, caller: caller, pid: owner.Liveness.PID}
}

func (p *process) runsAsSuspect() bool {
	return p != nil && p.leased() && !p.ended() && p.lease.LostBefore >= suspectAfter
}

// moveSuspect updates the count of suspects that each worker is running.
func (q *queue) moveSuspect(old, p *process) {
	if p.runsAsSuspect() {
		q.suspects[workerOf(&p.lease.Owner, p.lease.Caller)]++
	}
	if old.runsAsSuspect() {
		worker := workerOf(&old.lease.Owner, old.lease.Caller)
		q.suspects[worker]--
		if q.suspects[worker] == 0 {
			delete(q.suspects, worker)
		}
	}
}

// wakeForSuspects wakes the long-polling claims that can take a suspect, now that one has stopped running.
func (l *lines) wakeForSuspects() {
	before := len(l.gained)
	for _, b := range l.root.children {
		if b.needs.suspect && b.own.ready > 0 {
			l.gained = append(l.gained, b.own.next.line.id.OfKind)
		}
	}
	slices.Sort(l.gained[before:]) // the order of the branches differs between replicas
}

// RunsSuspect reports whether a worker is running a process whose two previous leases were lost.
func (v View) RunsSuspect(owner registry.LeaseOwnerIdentity, caller *registry.Caller) bool {
	var name string
	if caller != nil {
		name = caller.Name
	}
	return v.state.queue.suspects[workerOf(&owner, name)] > 0
}

// WithoutSuspects returns a view whose [View.AnyReady] and [View.AnyUnserved] apply to a
// [ClaimNextLease] with IsolateCrashes, whose worker is running a suspect.
func (v View) WithoutSuspects() View {
	v.noSuspects = true
	return v
}
