package fsm

import (
	"strconv"
	"strings"
)

// This file recognizes the same text outside steps when workers number its source differently, as
// those of different languages do. See spec 10.1.

// firstPlaceFormat is the first storage format that compares the places of sources.
const firstPlaceFormat = 4

// parsePlace returns the source to store for a handler's text, and how many named calls precede the text.
// That is 0 if it is not known. ok is false for any other source.
func parsePlace(source string) (stored string, calls uint32, ok bool) {
	number, count, counted := strings.Cut(source, "@")
	digits, outside := strings.CutPrefix(number, "/")
	n, err := strconv.ParseUint(digits, 10, 32)
	switch {
	case !outside || err != nil:
		return source, 0, false
	case !counted:
		return source, uint32(n), true
	case count == "":
		return number, 0, true
	}
	k, err := strconv.ParseUint(count, 10, 32)
	if err != nil {
		return source, 0, false
	}
	return source, uint32(k), true
}

// samePlace reports whether a mark has the handler's text from where another one has it. Without a
// count, that can be told only if both workers have the same numbering.
func (m *streamMark) samePlace(other *streamMark) bool {
	if m.Calls > 0 && other.Calls > 0 {
		return m.Calls == other.Calls
	}
	number, _, _ := strings.Cut(m.Source, "@")
	otherNumber, _, _ := strings.Cut(other.Source, "@")
	return number == otherNumber
}

// resetAliases ends the text that earlier leases have written at a mark's place under other sources.
func (r *stream) resetAliases(next *streamMark) {
	seen := map[string]bool{next.Source: true}
	for i := len(r.Marks) - 1; i >= 0 && r.markEnd(i) > r.floor(); i-- {
		m := r.Marks[i]
		if !m.samePlace(next) || seen[m.Source] {
			continue
		}
		seen[m.Source] = true
		if !m.Empty && m.Fencing != next.Fencing {
			r.addReset(m, next.Fencing)
		}
	}
}
