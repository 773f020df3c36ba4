package model

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// SubQueue identifies the ready or throttled processes that ClaimNext treats alike. See spec A31.
type SubQueue struct {
	Needs
	LimitKeys []string
	Priority  uint8
}

func (s *State) subQueue(p *Process) SubQueue {
	return SubQueue{s.needs(p), p.Registration.LimitKeys, p.Registration.Policy.Priority}
}

// keys are all keys of the sub-queue's processes.
func (q SubQueue) keys() []string { return append(slices.Clone(q.LimitKeys), "kind/"+q.Kind) }

func (q SubQueue) compare(other SubQueue) int {
	return cmp.Or(cmp.Compare(q.Kind, other.Kind), slices.Compare(q.LimitKeys, other.LimitKeys), cmp.Compare(q.Priority, other.Priority),
		cmp.Compare(q.Version, other.Version), compareBools(q.DerivedKeys, other.DerivedKeys), compareBools(q.Suspect, other.Suspect),
		cmp.Compare(q.Workflow, other.Workflow), compareBools(q.Begun, other.Begun))
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// PastGrant is a ClaimNext grant in the history of a key.
type PastGrant struct {
	SubQueue
	Revision, Generation, Position uint64
}

// position is the revision at which a process counts as queued.
func (s *State) position(p *Process) uint64 { return s.placeOf(p)[0] }

// pastGrant describes the grant that p has just received. It must be called before the grant counts
// as an attempt and as a turn.
func (s *State) pastGrant(p *Process) PastGrant {
	if p.Runs.Attempts > 0 {
		return PastGrant{s.subQueue(p), s.Revision, s.Revision, s.Revision}
	}
	return PastGrant{s.subQueue(p), s.Revision, p.Life, s.position(p)}
}

// recordGrant updates the histories and the reservations after a ClaimNext grant to p.
func (s *State) recordGrant(p *Process, grant PastGrant) {
	if !s.Reserves {
		return
	}
	own, full := s.ReservationOf(p), s.fullKeys(grant.keys())
	for _, key := range grant.keys() {
		if own != nil {
			delete(s.Limits.Histories, key)
		} else if slices.Contains(full, key) || key == s.partyOf(p).Key {
			history := append(slices.Clone(s.Limits.Histories[key]), grant)
			s.Limits.Histories[key] = history[max(0, len(history)-8):]
		}
	}
	s.endReservations(func(r *Reservation) bool { return r == own || overlap(r.Held, full) })
	if len(full) > 0 {
		s.findStarving()
	}
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(key string) bool { return slices.Contains(b, key) })
}

// heads returns the oldest process of each sub-queue, in descending order of sub-queue.
func (s *State) heads() (heads []*Process) {
	for _, p := range s.Processes {
		if s.isDue(p) {
			heads = append(heads, p)
		}
	}
	slices.SortFunc(heads, func(a, b *Process) int {
		return cmp.Or(s.subQueue(b).compare(s.subQueue(a)), cmp.Compare(a.Life, b.Life))
	})
	return slices.CompactFunc(heads, func(a, b *Process) bool { return s.subQueue(a).compare(s.subQueue(b)) == 0 })
}

// findStarving examines the next sub-queues.
func (s *State) findStarving() {
	heads := s.heads()
	next := max(0, slices.IndexFunc(heads, func(p *Process) bool { return s.subQueue(p).compare(s.Limits.Examined) < 0 }))
	for i := range min(4, len(heads)) {
		p := heads[(next+i)%len(heads)]
		s.Limits.Examined = s.subQueue(p)
		if s.isStarving(p) && s.ReservationOf(p) == nil && !s.Limits.Unserved[s.needs(p)] {
			s.reserve(p)
		}
	}
}

// overtakers returns the grants that overtook p, under each of its contested keys.
func (s *State) overtakers(p *Process) map[string][]PastGrant {
	found, priority := map[string][]PastGrant{}, p.Registration.Policy.Priority
	collect := func(key string, isLater func(PastGrant) bool) {
		for _, g := range s.Limits.Histories[key] {
			if g.Revision > p.Life && (g.Priority < priority || g.Priority == priority && isLater(g)) {
				found[key] = append(found[key], g)
			}
		}
	}
	turnKey, position := s.partyOf(p).Key, s.position(p)
	collect(turnKey, func(g PastGrant) bool { return g.Generation > p.Life })
	if len(found) > 0 {
		position = p.Life
	}
	for _, key := range p.keys() {
		if key != turnKey {
			collect(key, func(g PastGrant) bool { return g.Position > position })
		}
	}
	return found
}

// isStarving applies to the oldest process of a sub-queue.
func (s *State) isStarving(p *Process) bool {
	q, overtakers := s.subQueue(p), s.overtakers(p)
	full := s.fullKeys(q.keys())
	if len(full) == 0 || slices.ContainsFunc(q.keys(), s.isKeyStopped) {
		return false
	}
	for _, key := range full {
		if history := s.Limits.Histories[key]; overtakers[key] == nil || history[len(history)-1].Priority > q.Priority {
			return false
		}
	}
	lacksAKey := func(g PastGrant) bool {
		return slices.ContainsFunc(q.keys(), func(key string) bool { return overtakers[key] != nil && !slices.Contains(g.keys(), key) })
	}
	keys := 0
	for _, grants := range overtakers {
		if slices.ContainsFunc(grants, lacksAKey) {
			keys++
		}
		if toOtherKinds := slices.DeleteFunc(slices.Clone(grants), func(g PastGrant) bool { return g.Kind == q.Kind }); len(toOtherKinds) >= 4 {
			return true
		}
	}
	return keys >= 2
}

func (s *State) fullKeys(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return s.room(key) > 0 })
}

func (s *State) limitedKeys(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		r, _ := s.inForce(key)
		return r.Limit == nil || r.Limit.Running == nil && r.Limit.Starts == 0
	})
}

func (s *State) isKeyStopped(key string) bool {
	r, _ := s.inForce(key)
	limit := cmp.Or(r.Limit, new(registry.Limit))
	return r.Paused != nil || limit.Running != nil && *limit.Running == 0
}
