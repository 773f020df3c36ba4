package fsm

import (
	"cmp"
	"slices"
)

// This file holds the last slot or start of some limit keys for a starving process, until all its
// keys have capacity at once. See spec A31 and ADR 0036.

const (
	maxReservations = 32
	maxUnserved     = 256
	// firstPatienceMs is how long a new reservation may keep capacity idle.
	firstPatienceMs = 10_000
	// claimWithinMs is how long it waits for a worker. One entry cannot use that up.
	claimWithinMs = maxLeaseAdvanceMs + 1000
)

// starvationRow has the reservations. Its lists are replaced, and never changed.
type starvationRow struct {
	// Reservations are in the order of their processes: by priority, then by generation.
	Reservations []reservation `codec:"1,omitempty"`
	// Unserved lists the kinds whose reservation or held permit has lapsed, and that no claim has asked for since.
	Unserved []string `codec:"2,omitempty"`
	// Examined is the sub-queue that findStarving examined last.
	Examined *lineID `codec:"3,omitempty"`
	// Unmatched replaces Unserved for suspects, begun jobs and processes with a handler version or derived keys,
	// which not every worker of their kind can take. It has the results of [lineID.class].
	Unmatched []lineID `codec:"4,omitempty,format=4"`
}

func (r *starvationRow) empty() bool {
	return len(r.Reservations) == 0 && len(r.Unserved) == 0 && len(r.Unmatched) == 0 && r.Examined == nil
}

// reservation is in one of three phases. An active one holds all limited keys of its process until
// EndMs. It then becomes dormant, with no EndMs, and holds only the keys that are full, which costs
// nothing. When one of those opens, it is active again for twice as long. A ready one waits until
// EndMs for a claim.
type reservation struct {
	ProcessID  string   `codec:"1,omitempty"`
	Life       uint64   `codec:"2,omitempty"`
	Line       lineID   `codec:"3"`
	Held       []string `codec:"4,omitempty"`
	Ready      bool     `codec:"5,omitempty"`
	EndMs      uint64   `codec:"6,omitempty"`
	PatienceMs uint64   `codec:"7,omitempty"`
}

func (r *reservation) compare(other *reservation) int {
	return cmp.Or(cmp.Compare(other.Line.Priority, r.Line.Priority), cmp.Compare(r.Life, other.Life))
}

func (l *lines) findReservation(match func(*reservation) bool) *reservation {
	for i := range l.starvation.Reservations {
		if r := &l.starvation.Reservations[i]; match(r) {
			return r
		}
	}
	return nil
}

func (l *lines) reservationOf(life uint64) *reservation {
	return l.findReservation(func(r *reservation) bool { return r.Life == life })
}

func (l *lines) reservationUnder(key string) *reservation {
	return l.findReservation(func(r *reservation) bool { return slices.Contains(r.Held, key) })
}

// capacity classifies the keys of a sub-queue that exists.
func (l *lines) capacity(of lineID) (limited, full []string, stopped bool) {
	for _, name := range keysOf(of.OfKind, of.Keys) {
		key, _ := l.keys.Get(name)
		stopped = stopped || key.stopped
		if key.limited {
			limited = append(limited, name)
		}
		if key.closed {
			full = append(full, name)
		}
	}
	return limited, full, stopped
}

// reserve makes a new or dormant reservation active.
func (l *lines) reserve(r *reservation, nowMs uint64) {
	active := *r
	active.Held, _, _ = l.capacity(r.Line)
	active.PatienceMs = max(firstPatienceMs, addClamped(r.PatienceMs, r.PatienceMs, 0))
	active.EndMs = addClamped(nowMs, active.PatienceMs, 0)
	l.putReservation(active)
}

// putReservation stores a reservation and cancels the later ones that hold any of its keys. If an
// earlier one holds any, it cancels this one instead.
func (l *lines) putReservation(r reservation) {
	conflicts := func(other reservation) bool {
		return other.Life == r.Life || slices.ContainsFunc(other.Held, func(key string) bool { return slices.Contains(r.Held, key) })
	}
	all := l.starvation.Reservations
	at, _ := slices.BinarySearchFunc(all, &r, func(other reservation, r *reservation) int { return other.compare(r) })
	if at == maxReservations || slices.ContainsFunc(all[:at], conflicts) {
		l.cancelReservation(&r)
		return
	}
	all = slices.Concat(all[:at], []reservation{r}, slices.DeleteFunc(slices.Clone(all[at:]), conflicts))
	l.setReservations(all[:min(len(all), maxReservations)])
}

func (l *lines) cancelReservation(r *reservation) {
	if l.reservationOf(r.Life) != nil {
		l.setReservations(slices.DeleteFunc(slices.Clone(l.starvation.Reservations), func(other reservation) bool { return other.Life == r.Life }))
	}
}

func (l *lines) setReservations(all []reservation) {
	old := l.starvation.Reservations
	l.starvation.Reservations = all
	for _, r := range slices.Concat(old, all) {
		for _, name := range r.Held {
			l.refreshNamed(name)
		}
	}
}

// reviewReservations moves each reservation to its next phase, if the last command or the time calls
// for that. It waits for a review of the sub-queues, during which their keys may be out of date.
func (s *state) reviewReservations() {
	l := s.lines
	if l.cursor != nil {
		return
	}
	for _, listed := range l.starvation.Reservations {
		if s.isObsolete(&listed) {
			l.cancelReservation(&listed)
		}
	}
	for _, listed := range l.starvation.Reservations {
		if r := l.reservationOf(listed.Life); r != nil { // an earlier one may have taken its keys
			l.advance(*r, s.LeaseTimeMs)
		}
	}
}

// isObsolete reports whether the process of a reservation has left its sub-queue.
func (s *state) isObsolete(r *reservation) bool {
	p, ok := s.processes.Get(r.ProcessID)
	return !ok || p.life != r.Life || !p.isDue() || r.Line.compare(new(p.lineID(s.Format))) != 0
}

func (l *lines) advance(r reservation, nowMs uint64) {
	limited, full, stopped := l.capacity(r.Line)
	switch {
	case stopped, r.Ready && len(full) > 0:
		l.cancelReservation(&r)
	case len(full) == 0 && !r.Ready:
		r.Held, r.Ready, r.EndMs = limited, true, addClamped(nowMs, claimWithinMs, 0)
		l.putReservation(r)
		l.gained = append(l.gained, r.Line.OfKind)
	case r.EndMs == 0:
		if slices.ContainsFunc(r.Held, func(key string) bool { return !slices.Contains(full, key) }) {
			l.reserve(&r, nowMs)
		}
	case nowMs < r.EndMs:
	case r.Ready:
		l.cancelReservation(&r)
		l.markUnserved(&r.Line)
	default:
		r.Held, r.EndMs = full, 0
		l.putReservation(r)
	}
}

// asksFor reports whether a claim for these kinds includes a kind.
func asksFor(kinds []string) func(kind string) bool {
	return func(kind string) bool { return len(kinds) == 0 || slices.Contains(kinds, kind) }
}

// class returns the kind and the needs of a sub-queue, and false if it has no needs of format 4 or later.
func (id *lineID) class() (lineID, bool) {
	class := *id
	class.Keys, class.Priority = nil, 0
	return class, id.Version > 0 || id.DerivedKeys || id.Suspect || id.Begun
}

// isUnserved reports whether a sub-queue gets no reservation, because none of its workers may be left.
func (l *lines) isUnserved(id *lineID) bool {
	if class, ok := id.class(); ok {
		return slices.ContainsFunc(l.starvation.Unmatched, func(listed lineID) bool { return listed.compare(&class) == 0 })
	}
	return slices.Contains(l.starvation.Unserved, id.OfKind)
}

// markUnserved records that no worker has come for the reservation or the held permit of a job in a sub-queue.
func (l *lines) markUnserved(id *lineID) {
	row := &l.starvation
	class, ok := id.class()
	switch {
	case l.isUnserved(id):
	case ok:
		row.Unmatched = appendUnserved(row.Unmatched, class)
	default:
		row.Unserved = appendUnserved(row.Unserved, id.OfKind)
	}
}

// appendUnserved returns a new list, without the oldest entry if it was full.
func appendUnserved[T any](list []T, entry T) []T {
	return append(slices.Clip(list[max(0, len(list)+1-maxUnserved):]), entry)
}

// markServed records that a worker has made this claim.
func (l *lines) markServed(d demand) {
	row := &l.starvation
	if len(row.Unserved) > 0 {
		row.Unserved = slices.DeleteFunc(slices.Clone(row.Unserved), asksFor(d.kinds))
	}
	if len(row.Unmatched) > 0 {
		row.Unmatched = slices.DeleteFunc(slices.Clone(row.Unmatched), func(class lineID) bool { return d.takes(&class) })
	}
}

// AnyUnserved reports whether a claim for these kinds should be proposed although nothing is ready,
// to show that the kinds have a worker again.
func (v View) AnyUnserved(kinds []string) bool {
	row, d := &v.state.lines.starvation, v.demand(kinds)
	return slices.ContainsFunc(row.Unserved, asksFor(kinds)) || slices.ContainsFunc(row.Unmatched, func(class lineID) bool { return d.takes(&class) })
}

// nextReserved returns the first process for a claim whose reservation is ready, or nil. Its own
// reservation hides it in the dispatch index.
func (s *state) nextReserved(d demand) *process {
	for i := range s.lines.starvation.Reservations {
		r := &s.lines.starvation.Reservations[i]
		if !r.Ready || s.lines.cursor != nil || !d.takes(&r.Line) {
			continue
		}
		// An earlier grant of the same claim may have filled a key that got its limit only now.
		_, full, _ := s.lines.capacity(r.Line)
		if p, _ := s.processes.Get(r.ProcessID); len(full) == 0 && (!d.startedFirst || p.started()) {
			return p
		}
	}
	return nil
}
