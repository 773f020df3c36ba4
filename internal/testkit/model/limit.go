package model

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// Limits holds the limits and pauses of spec A31, and the past lease grants that count against
// them.
type Limits struct {
	Set     map[registry.LimitTarget]registry.LimitRecord
	Windows map[string]Window
	Turns   map[Party]Turn
	// Pruned are the processes that were pruned under a live lease.
	Pruned []*Process
	// Histories has the latest grants that left each key full or took its turn, the newest last.
	Histories map[string][]PastGrant
	// Examined is where the search for starving processes stopped.
	Examined SubQueue
	// Reservations are in the order of rank.
	Reservations []*Reservation
	Unserved     map[Needs]bool
}

// Window has, for each start under a key, the lease time from which it counts.
type Window struct {
	PerMs   uint64
	StartMs []uint64
}

// Party is a participant in round-robin scheduling: a key, a kind and a priority.
type Party struct {
	Key, Kind string
	Priority  uint8
}

// Turn is the revision and fencing token of a lease grant.
type Turn [2]uint64

func (l Limits) clone() Limits {
	l.Set, l.Windows, l.Turns, l.Pruned = maps.Clone(l.Set), maps.Clone(l.Windows), maps.Clone(l.Turns), slices.Clone(l.Pruned)
	l.Histories, l.Unserved, l.Reservations = maps.Clone(l.Histories), maps.Clone(l.Unserved), slices.Clone(l.Reservations)
	for i, r := range l.Reservations {
		l.Reservations[i] = new(*r)
	}
	return l
}

// SetLimit removes the limit if it has none, and PauseLimit resumes if it has no reason.
type (
	SetLimit struct {
		Target registry.LimitTarget
		Limit  *registry.Limit
		By     registry.Author
	}
	PauseLimit struct {
		Target registry.LimitTarget
		Reason *string
		By     registry.Author
	}
)

func (op SetLimit) step(s *State) Answer {
	r := registry.LimitRecord{Paused: s.Limits.Set[op.Target].Paused}
	if op.Limit != nil {
		r.Limit, r.SetBy, r.SetAtMs = inheritCaps(op.Limit, s.Limits.Set[op.Target].Limit), op.By, s.ClockMs
	}
	return s.putLimit(op.Target, r)
}

func (op PauseLimit) step(s *State) Answer {
	r := s.Limits.Set[op.Target]
	since := cmp.Or(r.Paused, &registry.Pause{AtMs: s.ClockMs})
	r.Paused = nil
	if op.Reason != nil {
		r.Paused = &registry.Pause{By: op.By, AtMs: since.AtMs, Reason: *op.Reason}
	}
	return s.putLimit(op.Target, r)
}

func (s *State) putLimit(target registry.LimitTarget, r registry.LimitRecord) Answer {
	r.Key, r.Each = target.Key, target.Each
	s.Limits.Set[target] = r
	if r.Limit == nil && r.Paused == nil {
		delete(s.Limits.Set, target)
	}
	return Answer{}
}

// keys are all keys of a process. A lock has none.
func (p *Process) keys() []string {
	if p.Marked {
		return nil
	}
	return append(slices.Clone(p.Registration.LimitKeys), "kind/"+p.Registration.Identity.Kind)
}

// inForce returns the limit and pause that apply to a key, and whether it is scheduled round-robin.
func (s *State) inForce(key string) (r registry.LimitRecord, takesTurns bool) {
	r = s.Limits.Set[registry.LimitTarget{Key: key}]
	for n := len(key); n > 0; n-- {
		prefix := s.Limits.Set[registry.LimitTarget{Key: key[:n], Each: true}]
		if r.Limit == nil {
			r.Limit, r.SetBy, r.SetAtMs = prefix.Limit, prefix.SetBy, prefix.SetAtMs
		}
		r.Limit = inheritCaps(r.Limit, prefix.Limit)
		r.Paused, takesTurns = cmp.Or(r.Paused, prefix.Paused), takesTurns || prefix.Limit != nil
	}
	r.Key = key
	return r, takesTurns
}

// withPruned yields all processes, and those that were pruned under a live lease.
func (s *State) withPruned(yield func(*Process) bool) {
	for _, p := range s.Limits.Pruned {
		if !yield(p) {
			return
		}
	}
	maps.Values(s.Processes)(yield)
}

// slots has each key once for each live lease under it.
func (s *State) slots() (keys []string) {
	for p := range s.withPruned {
		if s.live(p.Lease) && !p.Marked {
			keys = append(keys, p.Lease.Keys...)
		}
	}
	return keys
}

func (s *State) running(key string) (leases uint64) {
	for p := range s.withPruned {
		if s.live(p.Lease) && !p.Marked && slices.Contains(p.Lease.Keys, key) {
			leases++
		}
	}
	return leases
}

// starts returns the starts that count against the limit of a key.
func (s *State) starts(key string) []uint64 {
	r, _ := s.inForce(key)
	w := s.Limits.Windows[key]
	if r.Limit == nil || r.Limit.PerMs < w.PerMs {
		return nil
	}
	return slices.Clone(w.StartMs)
}

// room returns how many more grants a key allows now.
func (s *State) room(key string) uint64 {
	r, _ := s.inForce(key)
	if r.Paused != nil {
		return 0
	}
	room, limit := uint64(math.MaxUint64), cmp.Or(r.Limit, new(registry.Limit))
	if limit.Running != nil {
		room = *limit.Running - min(*limit.Running, s.running(key))
	}
	if limit.Starts > 0 {
		room = min(room, limit.Starts-min(limit.Starts, uint64(len(s.starts(key)))))
	}
	return room
}

func (s *State) heldBackBy(p *Process) (keys []string) {
	if len(s.Limits.Set) == 0 || !s.isDue(p) {
		return nil
	}
	for _, key := range p.keys() {
		if r, room := s.reservedFor(key), s.room(key); room == 0 || room == 1 && r != nil && p.Registration.Policy.Priority <= r.Priority {
			keys = append(keys, key)
		}
	}
	return keys
}

// partyOf returns the zero value for a process without a round-robin key.
func (s *State) partyOf(p *Process) Party {
	for _, key := range p.keys() {
		if _, takesTurns := s.inForce(key); takesTurns {
			return Party{key, p.Registration.Identity.Kind, p.Registration.Policy.Priority}
		}
	}
	return Party{}
}

// placeOf orders the processes of one priority.
func (s *State) placeOf(p *Process) []uint64 {
	if len(s.Limits.Turns) > 0 {
		if turn := s.Limits.Turns[s.partyOf(p)]; turn[0] > p.Life {
			return []uint64{turn[0], turn[1], p.Life}
		}
	}
	return []uint64{p.Life}
}

func (s *State) countStart(p *Process) {
	if party := s.partyOf(p); party != (Party{}) {
		s.Limits.Turns[party] = Turn{s.Revision, s.Fencing}
	}
	for _, key := range p.keys() {
		r, _ := s.inForce(key)
		if r.Limit == nil || r.Limit.Starts == 0 {
			continue
		}
		// The starts in one 64th of a window count from the last of them.
		starts, partMs := append(s.starts(key), s.LeaseTimeMs), (r.Limit.PerMs+63)/64
		for i, ms := range starts {
			if ms/partMs == s.LeaseTimeMs/partMs {
				starts[i] = s.LeaseTimeMs
			}
		}
		s.Limits.Windows[key] = Window{r.Limit.PerMs, starts}
	}
}

// namedKeys returns the keys of all unfinished processes.
func (s *State) namedKeys() (keys []string) {
	for _, p := range s.Processes {
		if p.State == registry.StateRunning {
			keys = append(keys, p.keys()...)
		}
	}
	return keys
}

// forgetUnusedKeys drops the turns and the history of each key whose processes have all finished.
func (s *State) forgetUnusedKeys() {
	if len(s.Limits.Turns)+len(s.Limits.Histories) == 0 {
		return
	}
	named := s.namedKeys()
	maps.DeleteFunc(s.Limits.Turns, func(party Party, _ Turn) bool { return !slices.Contains(named, party.Key) })
	maps.DeleteFunc(s.Limits.Histories, func(key string, _ []PastGrant) bool { return !slices.Contains(named, key) })
}

// passWindows forgets the starts that have left their window, unless the limit has a longer one now.
func (s *State) passWindows() {
	for key, w := range s.Limits.Windows {
		left := func(ms uint64) bool { return ms+w.PerMs <= s.LeaseTimeMs }
		if r, _ := s.inForce(key); r.Limit != nil && left(w.StartMs[0]) {
			w.PerMs = max(w.PerMs, r.Limit.PerMs)
		}
		w.StartMs = slices.DeleteFunc(slices.Clone(w.StartMs), left)
		s.Limits.Windows[key] = w
		if len(w.StartMs) == 0 {
			delete(s.Limits.Windows, key)
		}
	}
}

func (s *State) limitsNeedTime() bool {
	return len(s.Limits.Windows) > 0 || len(s.slots()) > 0 || len(s.Limits.Reservations) > 0
}

// ListLimits and ListLimitKeys model spec 5.45.
type (
	ListLimits    struct{}
	ListLimitKeys struct{ Prefix string }
)

func (ListLimits) step(s *State) (a Answer) {
	var prefixes []registry.LimitRecord
	for _, r := range slices.SortedFunc(maps.Values(s.Limits.Set), func(a, b registry.LimitRecord) int { return cmp.Compare(a.Key, b.Key) }) {
		if r.Each {
			prefixes = append(prefixes, r)
		} else {
			a.Limits = append(a.Limits, s.counted(r))
		}
	}
	a.Limits = append(a.Limits, prefixes...)
	return a
}

func (op ListLimitKeys) step(s *State) (a Answer) {
	for _, key := range slices.Compact(slices.Sorted(slices.Values(append(s.namedKeys(), s.slots()...)))) {
		if r, _ := s.inForce(key); strings.HasPrefix(key, op.Prefix) {
			a.Limits = append(a.Limits, s.counted(r))
		}
	}
	return a
}

func (s *State) counted(r registry.LimitRecord) registry.LimitRecord {
	r.Running, r.Starts = s.running(r.Key), uint64(len(s.starts(r.Key)))
	r.Unfinished, r.Bytes = s.shareUsed(r.Key)
	if reservation := s.reservedFor(r.Key); reservation != nil {
		r.ReservedFor = reservation.ProcessID
	}
	for _, p := range s.Processes {
		if slices.Contains(p.keys(), r.Key) && slices.Contains(s.heldBackBy(p), r.Key) {
			r.HeldBack++
			r.OldestHeldBackMs = min(cmp.Or(r.OldestHeldBackMs, p.CreatedAtMs), p.CreatedAtMs)
		}
	}
	return r
}
