package fsm

import "github.com/holdfast-registry/holdfast/registry"

// This file deletes the temporary locks that have been free for some time. See spec 20.

// keepLockMs is how long a temporary lock stays after its last lease, in lease time. A lock that is in
// regular use is thus not created anew for every holder.
const keepLockMs = 10_000

func (p *process) temporary() bool { return p.keptUntilMs > 0 }

// keepFrom sets the deletion of a temporary lock that became free at freeMs.
func (p *process) keepFrom(freeMs uint64) { p.setKeptUntil(addClamped(freeMs, keepLockMs, 0)) }

// setKeptUntil makes the process permanent if ms is 0.
func (p *process) setKeptUntil(ms uint64) {
	if ms != p.keptUntilMs {
		p.details = new(*p.details)
		p.keptUntilMs = ms
	}
}

// clearLease removes the lease, which may have expired earlier.
func (s *state) clearLease(p *process) {
	if p.temporary() {
		p.keepFrom(min(s.LeaseTimeMs, p.lease.EndMs))
	}
	p.lease = nil
}

// makePermanent stores and returns the permanent version of a process.
func (s *state) makePermanent(old *process) *process {
	if !old.temporary() {
		return old
	}
	p := *old
	p.setKeptUntil(0)
	s.put(old, &p)
	return &p
}

// deletion returns the lease time at which a free temporary lock may be deleted. p may be nil.
func (p *process) deletion() moment {
	switch {
	case p == nil || !p.temporary() || p.leased():
		return moment{}
	case p.lease != nil:
		return moment{addClamped(p.lease.EndMs, keepLockMs, 0), p.id}
	}
	return moment{p.keptUntilMs, p.id}
}

// DeleteLocks deletes a bounded number of the temporary locks that are due. The leader proposes it on
// its own.
type DeleteLocks struct{}

func (*DeleteLocks) Kind() Kind { return KindDeleteLocks }

func (*DeleteLocks) apply(s *state, _ Command) Result {
	for count := range maxPrunedProcesses {
		p := s.lockToDelete()
		if p == nil {
			break
		}
		if count == 0 {
			s.Revision++
		}
		if s.hasDependents(p) {
			s.noteChange(s.makePermanent(p), registry.ChangeUpdated, 0)
			continue
		}
		s.noteChange(p, registry.ChangePruned, 0)
		s.remove(p)
	}
	return Result{}
}

// hasDependents reports whether a deletion would strand other processes: children, or those that are
// suspended until p finishes.
func (s *state) hasDependents(p *process) bool {
	_, hasChildren := s.trees.descendants[p.firstLife()]
	return hasChildren || s.pinned(p) || s.queue.awaited[p.id] != nil
}

// lockToDelete returns the temporary lock that has been due the longest, or nil.
func (s *state) lockToDelete() *process {
	next, ok := s.locks.deletions.Min()
	if !ok || next.ms > s.LeaseTimeMs {
		return nil
	}
	p, _ := s.processes.Get(next.id)
	return p
}

// HasLocksToDelete reports whether [DeleteLocks] would delete anything.
func (v View) HasLocksToDelete() bool { return v.state.lockToDelete() != nil }
