package model

import (
	"cmp"
	"slices"
)

// Phase is the phase of a reservation.
type Phase string

// The phases of spec A31.
const (
	PhaseActive  Phase = "active"
	PhaseDormant Phase = "dormant"
	PhaseReady   Phase = "ready"
)

// Reservation holds the last unit of some keys for a starving process. See spec A31.
type Reservation struct {
	ProcessID string
	Life      uint64
	SubQueue
	Phase Phase
	Held  []string
	// ActiveMs is the length of the latest active phase. EndMs is the lease time at which an active
	// or ready phase ends.
	ActiveMs, EndMs uint64
}

// byRank sorts the highest rank first.
func byRank(a, b *Reservation) int {
	return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Life, b.Life))
}

// ReservationOf returns the reservation of a process, or nil.
func (s *State) ReservationOf(p *Process) *Reservation {
	for _, r := range s.Limits.Reservations {
		if r.ProcessID == p.Registration.ID && r.Life == p.Life {
			return r
		}
	}
	return nil
}

// reservedFor returns the reservation that holds a key, or nil.
func (s *State) reservedFor(key string) *Reservation {
	for _, r := range s.Limits.Reservations {
		if slices.Contains(r.Held, key) {
			return r
		}
	}
	return nil
}

// hasReadyReservation reports whether ClaimNext dispatches p ahead of its priority. Phases do not
// change during a claim, but one of its earlier grants may have filled a key.
func (s *State) hasReadyReservation(p *Process) bool {
	r := s.ReservationOf(p)
	return r != nil && r.Phase == PhaseReady && len(s.fullKeys(r.keys())) == 0
}

func (s *State) endReservations(ends func(*Reservation) bool) {
	s.Limits.Reservations = slices.DeleteFunc(s.Limits.Reservations, ends)
}

func (s *State) reserve(p *Process) {
	r := &Reservation{ProcessID: p.Registration.ID, Life: p.Life, SubQueue: s.subQueue(p)}
	s.Limits.Reservations = append(s.Limits.Reservations, r)
	slices.SortFunc(s.Limits.Reservations, byRank)
	s.activate(r, 10_000)
	s.Limits.Reservations = s.Limits.Reservations[:min(32, len(s.Limits.Reservations))]
}

func (s *State) activate(r *Reservation, ms uint64) {
	r.ActiveMs, r.EndMs = ms, s.LeaseTimeMs+ms
	s.beginPhase(r, PhaseActive, s.limitedKeys(r.keys()))
}

// beginPhase lets r hold keys. Of two reservations that want a key, only the higher-ranked remains.
func (s *State) beginPhase(r *Reservation, phase Phase, held []string) {
	r.Phase, r.Held = phase, held
	if slices.ContainsFunc(s.Limits.Reservations, func(other *Reservation) bool { return byRank(other, r) < 0 && overlap(other.Held, held) }) {
		s.endReservations(func(other *Reservation) bool { return other == r })
	} else {
		s.endReservations(func(other *Reservation) bool { return other != r && overlap(other.Held, held) })
	}
}

// changePhases runs at the start of each entry and after each command.
func (s *State) changePhases() {
	if len(s.Limits.Reservations) == 0 {
		return
	}
	s.endReservations(func(r *Reservation) bool {
		p := s.Processes[r.ProcessID]
		return p == nil || p.Life != r.Life || !s.isDue(p) || s.subQueue(p).compare(r.SubQueue) != 0
	})
	for _, r := range slices.Clone(s.Limits.Reservations) {
		if slices.Contains(s.Limits.Reservations, r) {
			s.changePhase(r)
		}
	}
}

func (s *State) changePhase(r *Reservation) {
	end := func() { s.endReservations(func(other *Reservation) bool { return other == r }) }
	full, elapsed := s.fullKeys(r.keys()), s.LeaseTimeMs >= r.EndMs
	switch {
	case slices.ContainsFunc(r.keys(), s.isKeyStopped), r.Phase == PhaseReady && len(full) > 0:
		end()
	case r.Phase == PhaseReady && elapsed:
		s.Limits.Unserved[r.Needs] = true
		end()
	case r.Phase != PhaseReady && len(full) == 0:
		r.EndMs = s.LeaseTimeMs + 3000
		s.beginPhase(r, PhaseReady, s.limitedKeys(r.keys()))
	case r.Phase == PhaseActive && elapsed:
		s.beginPhase(r, PhaseDormant, full)
	case r.Phase == PhaseDormant && len(s.fullKeys(r.Held)) < len(r.Held):
		s.activate(r, 2*r.ActiveMs)
	}
}

// UnservedFor returns, in no order, those needs of lapsed reservations that this claim is the first to meet.
func (s *State) UnservedFor(op ClaimNext) (unserved []Needs) {
	for needs := range s.Limits.Unserved {
		if s.meets(op, needs) {
			unserved = append(unserved, needs)
		}
	}
	return unserved
}
