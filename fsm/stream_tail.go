package fsm

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file withdraws the text that a failed attempt wrote outside steps, after the job's last recorded
// call. A replay writes that text again if it still applies, unlike the text before a recorded call.
// See spec 10.1.

// firstTailFormat is the first storage format that has [stream.Tail].
const firstTailFormat = 4

// passesTail reports whether an event shows that the handler has got further than the journal.
func (e *event) passesTail() bool {
	if end := e.Semantics.Terminal; end != nil {
		return end.State == registry.StateCompleted
	}
	return e.EventType == rules.EventStep && !strings.HasPrefix(e.ReplayKey, rules.NoteKey)
}

// passTail resets the obsolete text in the tail of each stream of a process, and begins a new tail.
func (t *streams) passTail(p *process) {
	for _, old := range t.of(p.id) {
		if old.Tail == old.end()+1 {
			continue
		}
		row := *old
		obsolete := slices.DeleteFunc(old.tailMarks(), func(m streamMark) bool {
			return m.Empty || m.Fencing == p.fencing || p.releasedWithoutFailure(m.Fencing)
		})
		if len(obsolete) > 0 && !old.tailMayRepeat(p.fencing) {
			for _, m := range obsolete {
				row.addReset(m, p.fencing)
			}
		}
		row.trim()
		row.Tail = row.end() + 1
		t.put(&row)
	}
}

// tailMarks returns the latest mark of each of the handler's own sources in the tail, the newest first.
// Other goroutines are left out: a replay may order their text before a recorded call, and discard it.
func (r *stream) tailMarks() (marks []streamMark) {
	if r.Tail == 0 {
		return nil
	}
	seen := make(map[string]bool)
	for i := len(r.Marks) - 1; i >= 0 && r.markEnd(i) > max(r.floor(), r.Tail-1); i-- {
		m := r.Marks[i]
		if _, _, own := parsePlace(m.Source); own && !seen[m.Source] {
			seen[m.Source] = true
			marks = append(marks, m)
		}
	}
	return marks
}

// tailMayRepeat reports whether an earlier lease may have replaced text from before the tail, as a replay
// does once it has started something new. The tail then has text that precedes a recorded call, which
// the next replay does not write. Where that ends is unknown, since a new call shifts the later places.
func (r *stream) tailMayRepeat(fencing uint64) bool {
	if r.Start > r.floor() {
		return true // the marks that would tell are gone
	}
	// The places that had text when the tail began, in both numberings.
	numbers, calls := make(map[string]bool), make(map[uint32]bool)
	for i, m := range r.Marks {
		if _, _, own := parsePlace(m.Source); !own || r.markEnd(i) <= r.floor() {
			continue
		}
		number, _, _ := strings.Cut(m.Source, "@")
		if m.Offset < r.Tail-1 {
			numbers[number], calls[m.Calls] = !m.Empty, !m.Empty
		}
		if r.markEnd(i) > r.Tail-1 && m.Fencing != fencing && (numbers[number] || m.Calls > 0 && calls[m.Calls]) {
			return true
		}
	}
	return false
}

// releasedWithoutFailure is false for a lease that the record no longer lists, such as the one that
// failed the previous generation.
func (p *process) releasedWithoutFailure(fencing uint64) bool {
	return slices.ContainsFunc(p.runs().PastLeases, func(past registry.PastLease) bool {
		return past.FencingToken == fencing && past.Code == ""
	})
}
