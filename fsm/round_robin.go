package fsm

import "cmp"

// This file implements fair scheduling: round-robin among the keys under a per-key (prefix) limit.
// After a lease grant, the key's processes are ordered as if they had been registered at that
// moment.

// turn is the logical time of a lease grant. All grants of one claim share a revision.
type turn struct {
	Revision uint64 `codec:"1,omitempty"`
	Fencing  uint64 `codec:"2,omitempty"`
}

// turnRow records when a key was last served. It is per kind and priority, or else a customer with
// many quick emails would never get a turn for a slow video.
type turnRow struct {
	Key      string `codec:"1,omitempty"`
	OfKind   string `codec:"2,omitempty"`
	Priority uint8  `codec:"3,omitempty"`
	Last     turn   `codec:"4"`
}

func (a turnRow) before(b turnRow) bool {
	return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.OfKind, b.OfKind), cmp.Compare(a.Priority, b.Priority)) < 0
}

// turnKey returns the first of keys that is served round-robin, or "" if none is.
func (l *lines) turnKey(keys []string) string {
	for _, key := range keys {
		if _, takesTurns := l.inForce(key); takesTurns {
			return key
		}
	}
	return ""
}

// lastTurn returns when a sub-queue's key was last served, or the zero value if never.
func (l *lines) lastTurn(of *line) turn {
	row, _ := l.turns.Get(turnRow{Key: of.turnKey, OfKind: of.id.OfKind, Priority: of.id.Priority})
	return row.Last
}

func (l *lines) putTurn(row turnRow) (previous turn) {
	old, _ := l.turns.Set(row)
	if key, ok := l.keys.Get(row.Key); ok {
		l.updateBranches(key)
	}
	return old.Last
}

// forgetTurns deletes the turns of a key that has no processes left. Processes registered later
// would sort after those turns anyway.
func (l *lines) forgetTurns(key string) {
	var rows []turnRow
	concrete(l.turns).Ascend(turnRow{Key: key}, func(row turnRow) bool {
		if row.Key == key {
			rows = append(rows, row)
		}
		return row.Key == key
	})
	for _, row := range rows {
		l.turns.Delete(row)
		if l.undo.active {
			l.undo.note(func() { l.putTurn(row) })
		}
	}
}
