package fsm

import (
	"cmp"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file bounds the holders of a name, which are those of the lock NAME and of the slots
// NAME/slot-N. See spec 20.1.

// leasedSlot is an entry of the index of slots by their semaphore.
type leasedSlot struct{ name, id string }

func (a leasedSlot) before(b leasedSlot) bool {
	return cmp.Or(strings.Compare(a.name, b.name), strings.Compare(a.id, b.id)) < 0
}

// leasedSlot returns the zero value unless p, which may be nil, is a slot with a lease.
func (p *process) leasedSlot() leasedSlot {
	if p == nil || p.lease == nil {
		return leasedSlot{}
	}
	if name, isSlot := p.lockName(); isSlot {
		return leasedSlot{name, p.id}
	}
	return leasedSlot{}
}

// lockName returns the name of a slot's semaphore, and the ID of any other process.
func (p *process) lockName() (name string, isSlot bool) {
	if p.lock && rules.IsSlot(p.common) {
		if name, _, ok := rules.ParseSlotID(p.id); ok {
			return name, true
		}
	}
	return p.id, false
}

// boundOf returns how many holders a claim of p allows, or 0 if it sets no bound. lock and slots are
// those of [ClaimProcessLease]. A plain claim can use any externally owned process as a lock, as the
// previous release's `lease hold` does.
func (p *process) boundOf(lock bool, slots uint32) uint32 {
	if _, isSlot := p.lockName(); isSlot {
		return slots
	}
	return uint32(one(lock || p.common.Disposition == registry.ExternallyOwned))
}

// leaseBound is like boundOf for the present lease.
func (p *process) leaseBound() uint32 { return cmp.Or(p.lease.Bound, p.boundOf(false, 0)) }

// leasedUnder returns the lock and the slots of a name that have a lease, even an expired one.
func (s *state) leasedUnder(name string) (leased []*process) {
	if p, ok := s.processes.Get(name); ok && p.lease != nil && p.leaseBound() > 0 && p.leasedSlot() == (leasedSlot{}) {
		leased = append(leased, p)
	}
	s.locks.leasedSlots.Ascend(leasedSlot{name: name}, func(slot leasedSlot) bool {
		if slot.name != name {
			return false
		}
		p, _ := s.processes.Get(slot.id)
		leased = append(leased, p)
		return true
	})
	return leased
}

// Holders counts the live leases of one name.
type Holders struct {
	count uint32
	// bound is the smallest of their bounds, or 0 if none has one.
	bound uint32
}

// Add counts a lease with this bound, which is 0 for none.
func (h *Holders) Add(bound uint32) {
	h.count++
	h.bound = smallerBound(h.bound, bound)
}

// Admits reports whether one more such lease would keep every bound.
func (h Holders) Admits(bound uint32) bool {
	h.Add(bound)
	return h.bound == 0 || h.count <= h.bound
}

func smallerBound(a, b uint32) uint32 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// BoundsAt returns the bounds of a name's live leases by process ID, as the first command of the next
// entry would find them, if that entry has this timestamp.
func (v View) BoundsAt(name string, stampMs uint64) map[string]uint32 {
	bounds, leaseTimeMs := make(map[string]uint32), v.state.leaseTimeAt(stampMs)
	for _, p := range v.state.leasedUnder(name) {
		if p.lease.EndMs > leaseTimeMs {
			bounds[p.id] = p.leaseBound()
		}
	}
	return bounds
}

// withinBound calls grant unless a lease of p with this bound would give its name too many holders. The
// result is then Busy, with the lease of another holder. After a recovery, any name may have an unknown holder.
func (s *state) withinBound(p *process, c Command, bound uint32, grant func() Result) Result {
	if s.lockDelayLeftMs() > 0 && (bound > 0 || p.listedAsLock()) {
		return Result{Lease: View{state: s}.LockDelay(p.id), Busy: true}
	}
	if s.Format < LockFormat || bound == 0 && !p.lock {
		return grant()
	}
	name, isSlot := p.lockName()
	if isSlot && !s.callerMayUse(c, name) { // a slot would block the lock of another kind
		return refuse(registry.CodePermissionDenied, registry.Fields{ProcessID: name})
	}
	var holders Holders
	var holder *process
	var expired []*process
	for _, other := range s.leasedUnder(name) {
		switch {
		case other.id == p.id:
		case s.live(other.lease):
			holders.Add(other.leaseBound())
			holder = other
		case other.lock:
			expired = append(expired, other)
		}
	}
	switch {
	case holders.Admits(bound):
	case s.callerMayUse(c, holder.id):
		return s.busy(c, holder)
	default:
		return refuse(registry.CodePermissionDenied, registry.Fields{ProcessID: holder.id})
	}
	result := grant()
	for _, old := range expired {
		s.supersede(old)
	}
	return result
}

// supersede removes an expired lease, whose fence would otherwise pass beside the new holder of its name.
func (s *state) supersede(old *process) {
	p := *old
	if p.leased() {
		s.runOut(&p)
	}
	s.clearLease(&p)
	s.noteChange(&p, registry.ChangeLease, 0)
	s.put(old, &p)
}
