package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// The values of identity.definition that make a process a lock. See spec 20.
const (
	lockDefinition = `"holdfast/lock"`
	slotDefinition = `"holdfast/slot"`
)

// IsLock is the field lock of the record.
func (p *Process) IsLock() bool { return p.Marked || p.ResemblesLock }

func (p *Process) definition() string { return string(p.Registration.Identity.Definition) }

// MayBeLock reports whether a process is externally owned, and is neither a job nor tied to jobs by a
// parent, a budget or a key.
func (p *Process) MayBeLock() bool {
	r := &p.Registration
	tied := r.Parent != nil || r.Budget != nil || r.Serial != nil || r.Unique != nil || r.Debounce != nil
	return r.Disposition == registry.ExternallyOwned && p.declared("work.step") == nil && !tied
}

func (p *Process) isDefinedAsLock() bool {
	return p.MayBeLock() && (p.definition() == lockDefinition || p.definition() == slotDefinition)
}

// resemblesLock is the rule below format 8: the process has the definition of a lock, or is registered
// exactly as AcquireLock registers a lock without a kind.
func (p *Process) resemblesLock() bool {
	if !p.MayBeLock() {
		return false
	}
	plain, _ := completed(registry.ProcessRegistration{
		ID: p.Registration.ID, Input: registry.ProcessInput{Kind: registry.InputExternal}, Identity: registry.ProcessIdentity{Kind: "external"},
		Disposition: registry.ExternallyOwned,
	})
	return p.isDefinedAsLock() || jsonText(p.Registration) == jsonText(plain)
}

// deriveLock must follow each change of a registration.
func (s *State) deriveLock(p *Process) { p.ResemblesLock = !s.MarksLocks && p.resemblesLock() }

// MarkLocks models the raise to format 8.
func (s *State) MarkLocks() {
	s.MarksLocks = true
	for _, p := range s.Processes {
		p.Marked, p.ResemblesLock = p.IsLock(), false
	}
	s.forgetUnusedKeys()
}

// CreateLock models the registration that AcquireLock makes before its claim if the lock is missing. The
// model knows nothing about the order of waiters.
type CreateLock struct {
	Registration registry.ProcessRegistration
	Temporary    bool
}

func (op CreateLock) step(s *State) Answer {
	a := register{Registration: op.Registration, Lock: true, Temporary: op.Temporary}.step(s)
	a.Record = nil
	return a
}

// isHeldLock reports whether only the holder may finish p, and nobody may delete it.
func (s *State) isHeldLock(p *Process) bool { return p.Marked && s.live(p.Lease) }

// vacate removes a lease. A lock whose lease has expired has been free since that expiry.
func (s *State) vacate(p *Process) {
	if p.Temporary {
		p.FreeSinceMs = min(p.Lease.EndMs, s.LeaseTimeMs)
	}
	p.Lease = Lease{Fencing: p.Lease.Fencing}
}

// DeletionMs returns the lease time from which a temporary lock may be deleted, unless it gets a new lease
// or a renewal.
func (p *Process) DeletionMs() uint64 {
	if p.Lease.Held {
		return p.Lease.EndMs + 10_000
	}
	return p.FreeSinceMs + 10_000
}

// DueLocks returns the IDs of the temporary locks that have been free for long enough, the earliest first.
func (s *State) DueLocks() (ids []string) {
	for _, id := range s.ids() {
		if p := s.Processes[id]; p.Temporary && p.DeletionMs() <= s.LeaseTimeMs {
			ids = append(ids, id)
		}
	}
	slices.SortStableFunc(ids, func(a, b string) int { return cmp.Compare(s.Processes[a].DeletionMs(), s.Processes[b].DeletionMs()) })
	return ids
}

// DeleteLocks models the leader deleting temporary locks. One that another process depends on becomes
// permanent instead. See spec 20.
type DeleteLocks struct{}

func (DeleteLocks) step(s *State) Answer {
	due := s.DueLocks()
	if len(due) > 0 {
		s.Revision++
	}
	for _, id := range due[:min(len(due), 1000)] {
		if p := s.Processes[id]; s.HasChild(p) || s.IsAwaited(id) {
			p.Temporary = false
			continue
		}
		s.releaseValues(id)
		delete(s.Processes, id)
	}
	return Answer{}
}

// HasChild reports whether any process, finished or not, is attached to p.
func (s *State) HasChild(p *Process) bool { return s.descendants(p) != registry.TreeCounts{} }

// IsAwaited reports whether a process is suspended until this one finishes.
func (s *State) IsAwaited(id string) bool {
	for _, other := range s.Processes {
		if parked := other.Runs.Parked; parked != nil && parked.ProcessID == id {
			return true
		}
	}
	return false
}

// IsObservable reports whether observers of locks learn who holds a process.
func (p *Process) IsObservable() bool {
	return p.State == registry.StateRunning && p.Registration.Disposition == registry.ExternallyOwned
}

// ListLocks models spec 20, without the waiters.
type ListLocks struct{ Filter registry.LockFilter }

func (op ListLocks) step(s *State) Answer {
	f := op.Filter
	if p := s.Processes[f.Name]; p != nil && p.Registration.Disposition != registry.ExternallyOwned {
		return Answer{Code: registry.CodeInvalidArgument, Fields: registry.Fields{ProcessID: f.Name, Field: "filter.name"}}
	}
	var a Answer
	for _, id := range s.ids() {
		p := s.Processes[id]
		listed := p.IsObservable() && (p.Lease.Fencing > 0 || p.IsLock())
		selected := (f.Name == "" || f.Name == id) && strings.HasPrefix(id, f.Prefix) && (!f.Held || s.live(p.Lease))
		if listed && selected {
			a.Locks = append(a.Locks, s.LockStatus(p))
		}
	}
	return a
}

// LockStatus returns what a list or an observer sees of a lock.
func (s *State) LockStatus(p *Process) registry.LockStatus {
	lock := registry.LockStatus{Name: p.Registration.ID, Kind: p.Registration.Identity.Kind, Temporary: p.Temporary}
	if s.live(p.Lease) {
		lock.Holder, lock.FencingToken = p.Lease.Owner.OwnerID, p.Lease.Fencing
		lock.ClaimedAtMs, lock.ExpiresAtMs = p.Lease.ClaimedAtMs, s.leaseOf(p).ExpiresAtMs
	}
	return lock
}
