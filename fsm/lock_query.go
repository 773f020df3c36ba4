package fsm

import (
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the indexes and views with which the leader queues, lists and observes locks. See spec 20.

// lockIndex is derived from the processes.
type lockIndex struct {
	// ids has the unfinished, externally owned processes, and held counts those with a live lease.
	ids  stringSet
	held int
	// deletions has the free temporary locks.
	deletions tree[moment]
	// leasedSlots has the slots with a lease, even an expired one.
	leasedSlots tree[leasedSlot]
}

func newLockIndex() lockIndex {
	return lockIndex{ids: newStringSet(), deletions: newTimeline(), leasedSlots: newTree(leasedSlot.before)}
}

// move replaces the old version of a process with the new one. Either may be nil.
func (x *lockIndex) move(old, p *process) {
	move(x.leasedSlots, old.leasedSlot(), p.leasedSlot())
	was, is := old.listedAsLock(), p.listedAsLock()
	switch {
	case !was && !is:
		return
	case !was:
		x.ids.Load(p.id)
	case !is:
		x.ids.Delete(old.id)
	}
	x.held += one(is && p.leased()) - one(was && old.leased())
	move(x.deletions, old.deletion(), p.deletion())
}

// listedAsLock is also true for a process that an application uses as a lock with plain claims. p may
// be nil.
func (p *process) listedAsLock() bool {
	return p != nil && p.common.Disposition == registry.ExternallyOwned && !p.ended()
}

// HolderChange says that a lock has gained, lost or changed its holder, or that the lease of any
// process has expired, which [EntryResult.Changes] omits. A batch that was rolled back may cause one too.
type HolderChange struct {
	ProcessID, Kind string
	// Lock is set if [View.ListLocks] covers the process.
	Lock bool
}

func (s *state) noteHolderChange(old, p *process) {
	if old.liveToken() == p.liveToken() {
		return
	}
	if lock, expired := old.listedAsLock(), p.lease != nil && p.lease.Over; lock || expired {
		s.holderChanges = append(s.holderChanges, HolderChange{p.id, p.common.Identity.Kind, lock})
	}
}

// liveToken returns the fencing token of an unfinished process's live lease, or 0.
func (p *process) liveToken() uint64 {
	if !p.leased() || p.ended() {
		return 0
	}
	return p.fencing
}

// LeaseState is what a claim of a process would find.
type LeaseState struct {
	// State is 0 if the process is missing.
	State     registry.ProcessState
	Job, Slot bool
	// Live is nil if the process is free. Otherwise it has the lease token, and Caller has claimed it.
	Live   *registry.ProcessLease
	Caller string
}

// LeaseAt returns what the first command of the next entry would find, if that entry has this timestamp.
func (v View) LeaseAt(id string, stampMs uint64) LeaseState {
	s := v.state
	p, ok := s.processes.Get(id)
	if !ok {
		return LeaseState{}
	}
	found := LeaseState{State: p.status().State, Job: rules.IsJob(p.common), Slot: rules.IsSlot(p.common)}
	if p.lease != nil && p.lease.EndMs > s.leaseTimeAt(stampMs) {
		found.Live, found.Caller = s.show(p), p.lease.Caller
	}
	return found
}

// DueAt returns the processes whose leases or other timers that entry would let expire.
func (v View) DueAt(stampMs uint64) (ids []string) {
	leaseTimeMs := v.state.leaseTimeAt(stampMs)
	v.state.queue.timers.Scan(func(timer moment) bool {
		if timer.ms > leaseTimeMs || len(ids) == maxDueSteps {
			return false
		}
		ids = append(ids, timer.id)
		return true
	})
	return ids
}

// lockStatusBytes is what a lock counts toward the size of a page, without its strings.
const lockStatusBytes = 128

// ListLocks reads one page of the locks that match and that the caller may see. addWaiters completes
// the status of each.
func (v View) ListLocks(filter registry.LockFilter, request registry.PageRequest, caller *registry.Caller, addWaiters func(*registry.LockStatus)) (registry.Page[registry.LockStatus], error) {
	s := v.state
	pager, err := newPager[registry.LockStatus](request, listLocks)
	if err != nil {
		return pager.page, err
	}
	if p, ok := s.processes.Get(filter.Name); ok && p.common.Disposition != registry.ExternallyOwned && s.mayUse(caller, p.id) {
		return pager.page, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: p.id, Field: "filter.name"},
			"`%s` is the ID of a process that workers run, and not the name of a lock", p.id)
	}
	s.locks.ids.Ascend(max(pager.after, filter.Prefix, filter.Name), func(id string) bool {
		if id == pager.after {
			return true
		}
		if !rules.MatchesLock(filter, id) || !pager.more(id) {
			return false
		}
		p, _ := s.processes.Get(id)
		if filter.Held && !p.leased() || p.fencing == 0 && !p.lock || !s.mayUse(caller, id) {
			return true
		}
		lock := s.lockStatus(p)
		addWaiters(&lock)
		bytes := lockStatusBytes + len(lock.Name) + len(lock.Kind) + len(lock.Holder)
		for _, waiter := range lock.Waiters {
			bytes += len(waiter.OwnerID)
		}
		return pager.add(lock, bytes)
	})
	return pager.page, nil
}

// LockAfter returns the present status of a lock that has changed. The lock is free if it has since
// finished, been deleted, or been replaced by a process that the caller may not see.
func (v View) LockAfter(change HolderChange, caller *registry.Caller) registry.LockStatus {
	if p, _ := v.state.processes.Get(change.ProcessID); p.listedAsLock() && v.state.mayUse(caller, p.id) {
		return v.state.lockStatus(p)
	}
	return registry.LockStatus{Name: change.ProcessID, Kind: change.Kind}
}

func (s *state) lockStatus(p *process) registry.LockStatus {
	lock := registry.LockStatus{Name: p.id, Kind: p.common.Identity.Kind, Temporary: p.temporary()}
	if p.leased() {
		lease := s.show(p)
		lock.Holder, lock.FencingToken = lease.Owner.OwnerID, lease.FencingToken
		lock.ClaimedAtMs, lock.ExpiresAtMs = lease.ClaimedAtMs, lease.ExpiresAtMs
	}
	return lock
}
