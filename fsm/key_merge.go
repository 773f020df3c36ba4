package fsm

import (
	"cmp"
	"crypto/sha256"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file merges a registration into the holder of its unique or debounce key, and remembers its
// ID so that a repeat changes nothing. See spec A35.

// mergeRow records that a registration was merged into a process.
type mergeRow struct {
	ID   string            `codec:"1,omitempty"`
	Hash [sha256.Size]byte `codec:"2"`
	// ProcessID and FirstLife identify the process, and Number counts its merges from 1.
	ProcessID string `codec:"3,omitempty"`
	FirstLife uint64 `codec:"4,omitempty"`
	Number    uint64 `codec:"5,omitempty"`
}

func (r *mergeRow) before(other *mergeRow) bool {
	return cmp.Or(cmp.Compare(r.FirstLife, other.FirstLife), cmp.Compare(r.Number, other.Number)) < 0
}

// merges is the table of merged registrations. The request IDs of signals have one of their own. Changing
// it creates no revision.
type merges struct {
	rows  tree[*mergeRow]
	byID  orderedMap[string, *mergeRow]
	bytes int
	undo  *undoLog
}

func newMerges(undo *undoLog) merges {
	return merges{rows: newTree((*mergeRow).before), byID: newOrderedMap[string, *mergeRow](), undo: undo}
}

func (t *merges) put(row *mergeRow) {
	t.rows.Set(row)
	t.byID.Set(row.ID, row)
	t.bytes += mergeBytes + len(row.ID)
	if t.undo.active {
		t.undo.note(func() { t.remove(row) })
	}
}

func (t *merges) remove(row *mergeRow) {
	t.rows.Delete(row)
	t.byID.Delete(row.ID)
	t.bytes -= mergeBytes + len(row.ID)
	if t.undo.active {
		t.undo.note(func() { t.put(row) })
	}
}

func (t *merges) has(id string) bool {
	_, found := t.byID.Get(id)
	return found
}

// add remembers an ID for a process, and forgets all but its latest ones.
func (t *merges) add(id string, hash [sha256.Size]byte, p *process, retained uint64) {
	number := t.count(p.firstLife()) + 1
	t.put(&mergeRow{ID: id, Hash: hash, ProcessID: p.id, FirstLife: p.firstLife(), Number: number})
	if number > retained {
		t.forget(p.firstLife(), number-retained)
	}
}

// count returns how many registrations have ever been merged into a process.
func (t *merges) count(firstLife uint64) (count uint64) {
	t.rows.Descend(&mergeRow{FirstLife: firstLife, Number: never}, func(row *mergeRow) bool {
		if row.FirstLife == firstLife {
			count = row.Number
		}
		return false
	})
	return count
}

// forget removes the rows of a process up to a number, and returns how many there were.
func (t *merges) forget(firstLife, through uint64) int {
	var rows []*mergeRow
	t.rows.Ascend(&mergeRow{FirstLife: firstLife}, func(row *mergeRow) bool {
		match := row.FirstLife == firstLife && row.Number <= through
		if match {
			rows = append(rows, row)
		}
		return match
	})
	for _, row := range rows {
		t.remove(row)
	}
	return len(rows)
}

// registered returns the process that an earlier registration with this ID created or was merged
// into, and the hash of that registration. It returns nil if there was none.
func (s *state) registered(r *registry.ProcessRegistration) (p *process, hash [sha256.Size]byte) {
	if rules.Merges(r) {
		if row, ok := s.merges.byID.Get(r.ID); ok {
			p, _ = s.processes.Get(row.ProcessID)
			return p, row.Hash
		}
	}
	if p, _ = s.processes.Get(r.ID); p != nil {
		hash = p.registrationHash
	}
	return p, hash
}

// holderOf returns the process that holds a unique or debounce key, or nil. There are two only if
// an update has revived one that had timed out.
func (s *state) holderOf(name keyName) *process {
	holder, ok := s.keyed.newestBefore(name, never)
	if !ok {
		return nil
	}
	p, _ := s.processes.Get(holder.id)
	return p
}

// merge applies a registration to the holder of its key. The holder keeps its own hash, so that a
// repeat of its own registration is still recognized.
func (s *state) merge(old *process, c *RegisterProcess) Result {
	r := &c.Registration
	var large *registry.LargeValue
	if r.Debounce != nil {
		var refusal *registry.Error
		if large, refusal = s.values.adopt(old.id, r.LargeInput); refusal != nil {
			return Result{Refusal: refusal}
		}
	}
	s.merges.add(r.ID, c.Hash, old, registry.MaxMergedIDs)
	if r.Debounce == nil {
		return Result{Process: old}
	}
	if old.largeInput != nil && old.past == nil { // an earlier generation would still refer to it
		if replaced := s.values.first(old.id, old.largeInput.SHA256); replaced != nil {
			s.values.release(replaced, s.ClockMs)
		}
	}
	p := *old
	s.amend(&p, func(stored *registry.ProcessRegistration) {
		stored.Input, stored.LargeInput, stored.Identity, stored.EnvRef = r.Input, large, r.Identity, r.EnvRef
		if s.Format >= 8 { // labels say whose input this is, and erasure goes by them
			stored.Policy.Labels = withTraceOf(stored.Policy.Labels, r.Policy.Labels)
		}
	})
	s.debounce(&p)
	p.updatedAtMs, p.revision = s.ClockMs, s.changed(&p, registry.ChangeUpdated, 0)
	s.put(old, &p)
	return Result{Process: &p}
}

// debounce delays a process for its period, within its longest wait. It never shortens a delay.
func (s *state) debounce(p *process) {
	key := p.keyed.debounce
	latestMs := addClamped(p.beganMs, rules.MaxDebounceMs(key), 0)
	afterMs := min(key.PeriodMs, addClamped(latestMs, 0, s.LeaseTimeMs))
	if afterMs > 0 && addClamped(s.ClockMs, afterMs, 0) > p.runs().NotBeforeMs {
		s.waitFor(p, registry.Moment{AfterMs: afterMs})
	}
}

// uniqueRival returns the other process that holds the unique key which p needs for a new
// generation, or nil.
func (s *state) uniqueRival(p *process) *process {
	if !p.ended() || !p.keyed.staysUnique() {
		return nil
	}
	return s.holderOf(p.mergeName())
}

// MergedInto returns the ID of the process that a registration was merged into, or "".
func (v View) MergedInto(id string) string {
	if row, ok := v.state.merges.byID.Get(id); ok {
		return row.ProcessID
	}
	return ""
}

// withTraceOf returns the later labels with the trace context of the first, in whose trace a job stays.
func withTraceOf(first, later []registry.Label) []registry.Label {
	labels := slices.Clone(later)
	for _, label := range first {
		i := slices.IndexFunc(labels, func(other registry.Label) bool { return other.Key == label.Key })
		if i >= 0 && (label.Key == "traceparent" || label.Key == "tracestate") {
			labels[i] = label
		}
	}
	return labels
}
