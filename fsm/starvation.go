package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file finds the processes that starve under limits, so that reservation.go can hold capacity
// for them. See spec A31 and ADR 0036.

const (
	// firstStarvationFormat is the first storage format with reservations.
	firstStarvationFormat = 3
	// maxRecentGrants is how many grants a key remembers.
	maxRecentGrants = 8
	// minRacesLost is how many of them must have gone to other kinds for one key to starve a process.
	minRacesLost = 4
	// examinedPerGrant is how many sub-queues are examined after each grant that fills a key.
	examinedPerGrant = 4
)

// grantHistory has the latest lease grants that filled a key or took its round-robin turn.
type grantHistory struct {
	Key    string        `codec:"1,omitempty"`
	Grants []recentGrant `codec:"2,omitempty"`
}

// recentGrant is the queue position that a process had when it was dispatched.
type recentGrant struct {
	Line     lineID `codec:"1"`
	Revision uint64 `codec:"2,omitempty"`
	// Life is the process's generation, and Since the later of that and its key's turn. A repeated
	// attempt counts as registered at its grant, or a few old processes could overtake for ever.
	Life  uint64 `codec:"3,omitempty"`
	Since uint64 `codec:"4,omitempty"`
}

func (g *recentGrant) lacks(key string) bool {
	return !slices.Contains(g.Line.Keys, key) && key != registry.KindKeyPrefix+g.Line.OfKind
}

// noteGrant records a grant of ClaimNext under the keys that it has filled, and looks for a starving
// process if there are any. turn is the previous turn of its round-robin key.
func (s *state) noteGrant(p *process, keys []string, turn turnRow, mayReserve bool) {
	l := s.lines
	grant := recentGrant{Line: p.lineID(s.Format), Revision: s.Revision, Life: p.life, Since: max(p.life, turn.Last.Revision)}
	if p.runs().Attempts > 1 {
		grant.Life, grant.Since = s.Revision, s.Revision
	}
	own := l.reservationOf(p.life)
	if own != nil {
		l.cancelReservation(own)
	}
	filled := false
	for _, name := range keys {
		key, _ := l.keys.Get(name)
		filled = filled || key.closed
		if key.closed {
			// Its holder is now waiting for a higher priority, which may take any time.
			if r := l.reservationUnder(name); r != nil {
				l.cancelReservation(r)
			}
		}
		switch {
		case own != nil: // the next process needs evidence of its own
			l.putHistory(grantHistory{Key: name})
		case key.closed || name == turn.Key:
			l.remember(name, grant)
		}
	}
	if filled && mayReserve {
		s.findStarving()
	}
}

// remember adds a grant to the history of a key.
func (l *lines) remember(key string, grant recentGrant) {
	history, _ := l.histories.Get(key)
	l.putHistory(grantHistory{Key: key, Grants: appendNewest(history.Grants, grant, maxRecentGrants)})
}

// putHistory stores a history, or deletes it if it is empty.
func (l *lines) putHistory(history grantHistory) {
	var old grantHistory
	if len(history.Grants) == 0 {
		old, _ = l.histories.Delete(history.Key)
	} else {
		old, _ = l.histories.Set(history.Key, history)
	}
	l.recentGrants += len(history.Grants) - len(old.Grants)
	if l.undo.active && len(old.Grants) > 0 {
		l.undo.note(func() { l.putHistory(old) })
	}
}

// findStarving examines the next few sub-queues. The cursor descends, because new keys tend to sort
// after old ones, and would keep an ascending cursor from ever starting over.
func (s *state) findStarving() {
	l := s.lines
	next := make([]*line, 0, examinedPerGrant)
	want := min(examinedPerGrant, l.all.Len())
	collect := func(its *line) bool {
		if len(next) < want {
			next = append(next, its)
		}
		return len(next) < want
	}
	if after := l.starvation.Examined; after != nil {
		l.probe.id = *after
		concrete(l.all).Descend(&l.probe, func(its *line) bool { return its.id.compare(after) == 0 || collect(its) })
	}
	concrete(l.all).Reverse(collect)
	for _, its := range next {
		l.starvation.Examined = new(its.id)
		if life, first, _ := its.byLife.Min(); l.starves(its, life) {
			l.reserve(&reservation{ProcessID: first.id, Life: life, Line: its.id}, s.LeaseTimeMs)
		}
	}
}

// starves reports whether the process of generation life, the first in its sub-queue, is starving.
func (l *lines) starves(its *line, life uint64) bool {
	waits := false
	for b := its.leaf.parent; b != &l.root; b = b.parent {
		waits = waits || b.key.closed
		if b.key.stopped {
			return false
		}
	}
	if !waits || l.isUnserved(&its.id) || l.reservationOf(life) != nil {
		return false
	}
	// Waiting for its key's turn is fair, unless later processes of that key took the turn.
	since := life
	if its.turnKey != "" && len(l.overtakers(its, its.turnKey, life, life)) == 0 {
		since = max(life, l.lastTurn(its).Revision)
	}
	var contested []string
	var overtakers [][]*recentGrant
	for b := its.leaf.parent; b != &l.root; b = b.parent {
		grants := l.overtakers(its, b.key.name, life, since)
		if len(grants) > 0 {
			contested, overtakers = append(contested, b.key.name), append(overtakers, grants)
		}
		if b.key.closed && (len(grants) == 0 || l.lastGrant(b.key.name).Line.Priority > its.id.Priority) {
			return false // it waits for processes that come before it
		}
	}
	crossed := 0
	for _, grants := range overtakers {
		otherKinds := 0
		for _, g := range grants {
			otherKinds += one(g.Line.OfKind != its.id.OfKind)
		}
		crossed += one(slices.ContainsFunc(grants, func(g *recentGrant) bool { return slices.ContainsFunc(contested, g.lacks) }))
		if otherKinds >= minRacesLost || crossed == 2 {
			return true
		}
	}
	return false
}

// overtakers returns the recent grants under a key that went to processes after the given one.
func (l *lines) overtakers(its *line, key string, life, since uint64) (grants []*recentGrant) {
	history, _ := l.histories.Get(key)
	for i := range history.Grants {
		g := &history.Grants[i]
		later := g.Since > since
		if key == its.turnKey {
			later = g.Life > life
		}
		if g.Revision > life && (g.Line.Priority < its.id.Priority || g.Line.Priority == its.id.Priority && later) {
			grants = append(grants, g)
		}
	}
	return grants
}

// lastGrant returns the newest grant of a key that has a history.
func (l *lines) lastGrant(key string) *recentGrant {
	history, _ := l.histories.Get(key)
	return &history.Grants[len(history.Grants)-1]
}
