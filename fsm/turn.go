package fsm

import "cmp"

// The turns of keys under a limit for each key. After a grant, the processes of the key stand in
// the queue as if they had been registered at that moment.

// turn is the moment of a grant. The grants of one claim have the same revision.
type turn struct {
	Revision uint64 `codec:"1,omitempty"`
	Fencing  uint64 `codec:"2,omitempty"`
}

// turnRow has the last turn of a key. Each kind and priority has its own, or a customer with many
// quick emails would never get a turn for a slow video.
type turnRow struct {
	Key      string `codec:"1,omitempty"`
	OfKind   string `codec:"2,omitempty"`
	Priority uint8  `codec:"3,omitempty"`
	Last     turn   `codec:"4"`
}

func (a turnRow) before(b turnRow) bool {
	return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.OfKind, b.OfKind), cmp.Compare(a.Priority, b.Priority)) < 0
}

// turnKey returns the first of the keys that takes turns, "" if none does.
func (l *lines) turnKey(keys []string) string {
	for _, key := range keys {
		if _, takesTurns := l.inForce(key); takesTurns {
			return key
		}
	}
	return ""
}

// lastTurn returns the zero value if the key of a line has had no turn.
func (l *lines) lastTurn(of *line) turn {
	row, _ := l.turns.Get(turnRow{Key: of.turnKey, OfKind: of.id.OfKind, Priority: of.id.Priority})
	return row.Last
}

func (l *lines) putTurn(row turnRow) {
	l.turns.Set(row)
	if key, ok := l.keys.Get(row.Key); ok {
		l.updateBranches(key)
	}
}

// forgetTurns is for a key without processes. Later processes stand behind its turns anyway.
func (l *lines) forgetTurns(key string) {
	var rows []turnRow
	l.turns.Ascend(turnRow{Key: key}, func(row turnRow) bool {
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
