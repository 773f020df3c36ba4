package fsm

import (
	"cmp"
	"slices"
)

// prunedLease is a live lease whose process was pruned. Its holder may still be working, so it keeps
// its slots and its serial key until it would have expired.
type prunedLease struct {
	EndMs   uint64   `codec:"1,omitempty"`
	Fencing uint64   `codec:"2,omitempty"`
	OfKind  string   `codec:"3,omitempty"`
	Keys    []string `codec:"4,omitempty"`
	// ProcessID and Life are set only with SerialKey.
	SerialKey string `codec:"5,omitempty,format=3"`
	ProcessID string `codec:"6,omitempty,format=3"`
	Life      uint64 `codec:"7,omitempty,format=3"`
}

func (a prunedLease) before(b prunedLease) bool {
	return cmp.Or(cmp.Compare(a.EndMs, b.EndMs), cmp.Compare(a.Fencing, b.Fencing)) < 0
}

func (a prunedLease) holder() keyHolder {
	return keyHolder{serialName(a.SerialKey), a.Life, a.ProcessID}
}

// prunedLease also keeps the slots of the job's running steps.
func (p *process) prunedLease(stepSlots []string) prunedLease {
	lease := prunedLease{EndMs: p.lease.EndMs, Fencing: p.fencing, OfKind: p.common.Identity.Kind, Keys: slices.Concat(p.lease.Keys, stepSlots)}
	if p.inSerialQueue() {
		lease.SerialKey, lease.ProcessID, lease.Life = p.serialKey(), p.id, p.origin()
	}
	return lease
}

func (s *state) keepLease(lease prunedLease) {
	s.lines.prunedLeases.Set(lease)
	s.lines.count(lease.OfKind, lease.Keys, 0, 1)
	if lease.SerialKey != "" {
		s.keyed.holders.Set(lease.holder())
	}
}

func (s *state) dropLease(lease prunedLease) {
	s.lines.prunedLeases.Delete(lease)
	s.lines.count(lease.OfKind, lease.Keys, 0, -1)
	if lease.SerialKey != "" {
		s.keyed.holders.Delete(lease.holder())
		s.passOn(lease.SerialKey)
	}
}
