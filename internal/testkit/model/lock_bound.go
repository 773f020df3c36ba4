package model

import (
	"cmp"
	"regexp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file models the bound on the holders of a name, which applies from format 8 on. See spec 20.

var slotID = regexp.MustCompile(`^(.*)/slot-[0-9]+$`)

// IsSlot reports whether a process is a slot of a semaphore.
func (p *Process) IsSlot() bool {
	return p.IsLock() && p.definition() == slotDefinition && slotID.MatchString(p.Registration.ID)
}

// LockName returns the name that the holder of a lock or a slot holds.
func (p *Process) LockName() string {
	if p.IsSlot() {
		return slotID.FindStringSubmatch(p.Registration.ID)[1]
	}
	return p.Registration.ID
}

// ClaimLock models the claim of AcquireLock from format 8 on. Slots is 0 for a lock.
type ClaimLock struct {
	ClaimProcessLease
	Slots uint32
}

func (op ClaimLock) step(s *State) Answer {
	return s.withClaimable(op.ProcessID, func(p *Process) Answer {
		bound := uint32(1)
		if p.IsSlot() {
			bound = op.Slots
		}
		a := s.claim(p, op.ClaimProcessLease, bound)
		if a.Busy {
			return a
		}
		p.Marked = p.Marked || p.MayBeLock()
		// A holder keeps the promise of each of its calls.
		if p.Lease.Bound == 0 || bound > 0 && bound < p.Lease.Bound {
			p.Lease.Bound = bound
		}
		return a
	})
}

// plainBound is the bound of a claim or a reclaim by ID, or 0 for none. Any externally owned process
// may be in use as a lock.
func (p *Process) plainBound() uint32 {
	if p.Registration.Disposition == registry.ExternallyOwned && !p.IsSlot() {
		return 1
	}
	return 0
}

// HolderBound is how many holders the lease of p allows, or 0 for any number.
func (p *Process) HolderBound() uint32 { return cmp.Or(p.Lease.Bound, p.plainBound()) }

// OthersOfName returns the other processes that hold or have held the name of p, by ID.
func (s *State) OthersOfName(p *Process) (others []*Process) {
	for _, id := range s.ids() {
		other := s.Processes[id]
		if other != p && other.Lease.Held && other.LockName() == p.LockName() && (other.IsSlot() || other.HolderBound() > 0) {
			others = append(others, other)
		}
	}
	return others
}

// withinBound calls grant if p can be held under this bound, and under those of the other holders. It then
// removes the expired leases of the name, so that their fences fail.
func (s *State) withinBound(p *Process, bound uint32, grant func() Answer) Answer {
	if !s.MarksLocks || bound == 0 && !p.Marked {
		return grant()
	}
	others := s.OthersOfName(p)
	holders := slices.DeleteFunc(slices.Clone(others), func(other *Process) bool { return !s.live(other.Lease) })
	exceeded := func(bound uint32) bool { return bound > 0 && len(holders)+1 > int(bound) }
	if exceeded(bound) || slices.ContainsFunc(holders, func(holder *Process) bool { return exceeded(holder.HolderBound()) }) {
		return s.busy(holders[len(holders)-1])
	}
	for _, other := range others {
		if other.Marked && !s.live(other.Lease) {
			s.vacate(other)
		}
	}
	return grant()
}
