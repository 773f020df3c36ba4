package fsm

import "slices"

// This file sets capacity aside for a waiter until its step asks again. See spec 13.4.

const (
	// firstHoldMs is how long capacity is held for a waiter. It doubles with each lapse, maxLapses times,
	// because the replay or the queue of the job may simply take longer.
	firstHoldMs = 5000
	maxLapses   = 6
)

// hold replaces a waiter with w, which has room, and has its job ask again.
func (s *state) hold(old, w *permit) {
	if s.cannotResume(w) {
		s.lines.putPermit(old, w.as(permitDormant))
		s.notifyWaiter(w)
		return
	}
	held := w.as(permitHeld)
	held.LapseMs = addClamped(s.LeaseTimeMs, firstHoldMs<<w.Lapses, 0)
	s.lines.putPermit(old, held)
	s.noteStepGrant(held)
	s.notifyWaiter(held)
}

// cannotResume reports whether the job of a waiter is known to get no worker for now. A backlog of such
// jobs would keep a key idle for one hold after another.
func (s *state) cannotResume(w *permit) bool {
	p, _ := s.processes.Get(w.ProcessID)
	if !w.Suspended || p.leased() {
		return false
	}
	l, line := s.lines, p.lineID(s.Format)
	blocks := func(key string) bool { return l.stops(key) || l.permits.stayedFull[key] }
	return l.isUnserved(&line) || slices.ContainsFunc(keysOf(line.OfKind, line.Keys), blocks)
}

// lapseHolds frees the capacity for which no worker has come.
func (s *state) lapseHolds() {
	t := s.lines.permits
	clear(t.stayedFull)
	for range maxDueSteps {
		w, ok := t.lapses.Min()
		if !ok || w.LapseMs > s.LeaseTimeMs {
			return
		}
		dormant := w.as(permitDormant)
		dormant.Lapses = min(w.Lapses+1, maxLapses)
		s.lines.putPermit(w, dormant)
		if p, _ := s.processes.Get(w.ProcessID); w.Suspended && p.isDue() {
			s.lines.noteUnclaimed(p.lineID(s.Format))
		}
	}
}

// noteUnclaimed records why a job was not dispatched during a hold: its own keys, or else the lack of a worker.
func (l *lines) noteUnclaimed(line lineID) {
	blocked := false
	for _, name := range keysOf(line.OfKind, line.Keys) {
		row, _ := l.inForce(name)
		key, _ := l.keys.Get(name)
		if slots, starts := l.room(name, key, row.Limit); slots == 0 || starts == 0 || row.stops() {
			l.permits.stayedFull[name] = true
			blocked = true
		}
	}
	if !blocked {
		l.markUnserved(&line)
	}
}
