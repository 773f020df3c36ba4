package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// The work under each limit key: its slots and its starts.

// limitKey is a key in use. It is derived from the rows.
type limitKey struct {
	name string
	// processes counts the processes with this key that have not ended, leases the slots of
	// live leases and steps under it, and lines its lines.
	processes, leases, lines int
	// bytes is the sum of shareBytes over the processes.
	bytes    int
	branches []*branch
	steps    keySteps
	keyCapacity
}

func (k *limitKey) unused() bool { return k.processes+k.leases+k.steps.running+k.steps.waiting == 0 }

// key returns a key, and adds it if it is not in use yet.
func (l *lines) key(name string) *limitKey {
	key, ok := l.keys.Get(name)
	if !ok {
		key = &limitKey{name: name}
		l.keys.Set(name, key)
	}
	return key
}

// keyCapacity is up to date while its key has branches.
type keyCapacity struct {
	// limited means that the key has a concurrency or rate limit, closed that it is full or paused,
	// and stopped that only an operator can open it.
	limited, closed, stopped bool
	// reservedBelow is the lowest priority that may take the key's last slot or start, while a
	// reservation holds that.
	reservedBelow uint8
}

// throttles reports whether the key has no capacity for a priority.
func (k *keyCapacity) throttles(priority uint8) bool { return k.closed || priority < k.reservedBelow }

// keysOf returns all keys of a process, in the order in which they take the turn.
func keysOf(kind string, named []string) []string {
	return append(slices.Clip(named), registry.KindKeyPrefix+kind)
}

// countStart notes a grant of claim-next in the windows of its keys, and moves the turn on.
func (s *state) countStart(p *process, mayReserve bool) {
	l := s.lines
	if l.limits.Len() == 0 && len(l.starvation.Reservations) == 0 {
		return
	}
	keys := keysOf(p.common.Identity.Kind, p.limitKeys())
	for _, key := range keys {
		if row, _ := l.inForce(key); row.Limit != nil && row.Limit.PerMs > 0 {
			s.addToWindow(key, row.Limit.PerMs, 1)
		}
	}
	previous := turnRow{Key: l.turnKey(keys)}
	if previous.Key != "" {
		previous.Last = l.putTurn(turnRow{Key: previous.Key, OfKind: p.common.Identity.Kind, Priority: p.common.Policy.Priority, Last: turn{s.Revision, p.fencing}})
	}
	if s.Format >= firstStarvationFormat {
		s.noteGrant(p, keys, previous, mayReserve)
	}
}

// count adds processes and leases to the key of a kind, and to the named keys.
func (l *lines) count(kind string, named []string, processes, leases int) {
	l.countUnder(registry.KindKeyPrefix+kind, processes, leases)
	for _, name := range named {
		l.countUnder(name, processes, leases)
	}
}

func (l *lines) countUnder(name string, processes, leases int) {
	key := l.key(name)
	key.processes += processes
	key.leases += leases
	if processes < 0 && key.processes == 0 {
		l.forgetTurns(name)
		if l.recentGrants > 0 {
			l.putHistory(grantHistory{Key: name})
		}
	}
	if key.unused() {
		l.keys.Delete(name)
	} else if leases != 0 && l.limits.Len() > 0 {
		l.refresh(key)
	}
}

func (l *lines) refreshNamed(name string) {
	if key, ok := l.keys.Get(name); ok {
		l.refresh(key)
	}
}

// refresh brings a key and its branches up to date with its limit, its slots, its window and its
// waiting steps.
func (l *lines) refresh(key *limitKey) {
	row, _ := l.inForce(key.name)
	room := min(l.room(key.name, key, row.Limit))
	if key.steps.waiting > 0 {
		l.permits.openKey(key.name)
		// A reservation goes before a claim, or each would wait for the other.
		if room != never && room > 0 && l.permits.slotClaimant(key.name) != nil && l.reservationUnder(key.name) == nil {
			room--
		}
	}
	old := key.keyCapacity
	key.stopped = row.stops()
	key.limited, key.closed, key.reservedBelow = room != never, room == 0 || key.stopped, 0
	if room == 1 {
		if r := l.reservationUnder(key.name); r != nil {
			key.reservedBelow = r.Line.Priority + 1
		}
	}
	if key.closed != old.closed || key.reservedBelow != old.reservedBelow {
		l.updateBranches(key)
	}
}

func (l *lines) updateBranches(key *limitKey) {
	before := len(l.gained)
	for _, b := range key.branches {
		l.update(b)
	}
	// One waiting claim of a kind is enough: it wakes the next one if it leaves room.
	slices.Sort(l.gained[before:])
	l.gained = l.gained[:before+len(slices.Compact(l.gained[before:]))]
}

// throttled sums up the sub-queues for which the key has no capacity.
func (k *limitKey) throttled() (sum summary) {
	for _, b := range k.branches {
		if k.throttles(b.priority) {
			sum.add(&b.own)
		}
	}
	return sum
}

// summary sums up the lines that have the key.
func (k *limitKey) summary() (sum summary) {
	for _, b := range k.branches {
		sum.add(&b.own)
	}
	return sum
}

// heldBackBy returns the keys that keep a process which is due from being ready.
func (s *state) heldBackBy(p *process) (closed []string) {
	if s.lines.limits.Len() == 0 || !p.isDue() {
		return nil
	}
	for _, name := range keysOf(p.common.Identity.Kind, p.limitKeys()) {
		// A search may have kept a version of the process whose keys are gone.
		if key, ok := s.lines.keys.Get(name); ok && key.throttles(p.common.Policy.Priority) {
			closed = append(closed, name)
		}
	}
	return closed
}

// passLimitTime drops the pruned leases that have expired, and forgets starts that have left their
// window.
func (s *state) passLimitTime() {
	l, leaseTimeMs := s.lines, s.LeaseTimeMs
	for range maxDueSteps {
		if lease, ok := l.prunedLeases.Min(); ok && lease.EndMs <= leaseTimeMs {
			s.dropLease(lease)
		} else if next, ok := l.timers.Min(); ok && next.ms <= leaseTimeMs {
			w, _ := l.windows.Get(next.id)
			if perMs := l.periodOf(w.Key); perMs > w.PerMs {
				w.PerMs = perMs // the window was made longer since the last start
			} else {
				w.Starts = w.Starts[1:]
			}
			l.putWindow(w)
		} else {
			return
		}
	}
}

// dueMs returns the lease time at which passLimitTime, a pause, a hold or a reservation has work again.
func (l *lines) dueMs() uint64 {
	ms := never
	if lease, ok := l.prunedLeases.Min(); ok {
		ms = lease.EndMs
	}
	if next, ok := l.timers.Min(); ok {
		ms = min(ms, next.ms)
	}
	if next, ok := l.pauseEnds.Min(); ok {
		ms = min(ms, next.ms)
	}
	if held, ok := l.permits.lapses.Min(); ok {
		ms = min(ms, held.LapseMs)
	}
	for i := range l.starvation.Reservations {
		ms = min(ms, cmp.Or(l.starvation.Reservations[i].EndMs, never))
	}
	return ms
}
