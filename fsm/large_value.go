package fsm

import (
	"cmp"
	"iter"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps track of the objects in the value store. See spec 11 and ADR 0040.

// maxUploads limits the values that are waiting for a write to present their receipts.
const maxUploads = 100_000

// Value is the row of an object in the value store. It exists before the object does. It is an upload
// while it has a Secret, then belongs to ProcessID, and has neither once that has been deleted.
type Value struct {
	ID string `codec:"1,omitempty"`
	// ClusterID is that of the upload. It differs from the state's after a disaster recovery.
	ClusterID string `codec:"2,omitempty"`
	Size      uint64 `codec:"3,omitempty"`
	SHA256    string `codec:"4,omitempty"`
	Secret    string `codec:"5,omitempty"`
	ProcessID string `codec:"6,omitempty"`
	// SinceMs is when it was announced or lost its process, and 0 while it has one.
	SinceMs uint64 `codec:"7,omitempty"`
	// By is the name of the caller that began an upload, until that is used. It is empty without TLS.
	By string `codec:"8,omitempty,format=4"`
	// Moved marks a step result that a worker sent inline, and that reads therefore return inline.
	Moved bool `codec:"9,omitempty,format=4"`
}

// Key returns the name of the object in the value store.
func (v Value) Key() string { return v.ClusterID + "/" + v.ID }

// Reference returns the value with its receipt, which must not be revealed before the object is durable.
func (v Value) Reference() registry.LargeValue {
	return registry.LargeValue{Size: v.Size, SHA256: v.SHA256, Receipt: v.ID + "." + v.Secret}
}

// values is the table of large values. Changing it creates no revision.
type values struct {
	rows orderedMap[string, *Value]
	// owned has the rows of processes. A reference needs no ID, because any of a process's objects with
	// the same hash will do.
	owned tree[*Value]
	// unowned has the other rows by SinceMs.
	unowned tree[moment]
	// uploads has those of them that are uploads, by caller and SinceMs.
	uploads tree[*Value]
	// released has those of them that are moved results, by hash.
	released tree[*Value]
	bytes    int
	undo     *undoLog
}

func newValues(undo *undoLog) values {
	owned := newTree(func(a, b *Value) bool {
		return cmp.Or(cmp.Compare(a.ProcessID, b.ProcessID), cmp.Compare(a.SHA256, b.SHA256), cmp.Compare(a.ID, b.ID)) < 0
	})
	uploads := newTree(func(a, b *Value) bool {
		return cmp.Or(cmp.Compare(a.By, b.By), cmp.Compare(a.SinceMs, b.SinceMs), cmp.Compare(a.ID, b.ID)) < 0
	})
	released := newTree(func(a, b *Value) bool { return cmp.Or(cmp.Compare(a.SHA256, b.SHA256), cmp.Compare(a.ID, b.ID)) < 0 })
	return values{rows: newOrderedMap[string, *Value](), owned: owned, unowned: newTimeline(), uploads: uploads, released: released, undo: undo}
}

// replace replaces one version of a row with another. Either may be nil.
func (t *values) replace(old, row *Value) {
	if old != nil {
		t.rows.Delete(old.ID)
		t.owned.Delete(old)
		t.unowned.Delete(moment{old.SinceMs, old.ID})
		t.uploads.Delete(old)
		t.released.Delete(old)
		t.bytes -= valueBytes + len(old.By)
	}
	if row != nil {
		t.rows.Set(row.ID, row)
		if row.ProcessID != "" {
			t.owned.Set(row)
		} else {
			t.unowned.Set(moment{row.SinceMs, row.ID})
		}
		if row.Secret != "" {
			t.uploads.Set(row)
		}
		if row.Moved && row.ProcessID == "" {
			t.released.Set(row)
		}
		t.bytes += valueBytes + len(row.By)
	}
	if t.undo.active {
		t.undo.note(func() { t.replace(row, old) })
	}
}

// first returns a row of a process with the given hash, or with any if that is empty.
func (t *values) first(processID, sha256 string) (found *Value) {
	if t.owned.Len() > 0 {
		t.owned.Ascend(&Value{ProcessID: processID, SHA256: sha256}, func(row *Value) bool {
			if row.ProcessID == processID && (sha256 == "" || row.SHA256 == sha256) {
				found = row
			}
			return false
		})
	}
	return found
}

// release starts the grace period of a value.
func (t *values) release(old *Value, nowMs uint64) {
	row := *old
	row.ProcessID, row.SinceMs = "", nowMs
	t.replace(old, &row)
}

// releaseAll releases the values of a deleted process, and returns their number.
func (t *values) releaseAll(processID string, nowMs uint64) (count int) {
	for row := t.first(processID, ""); row != nil; row = t.first(processID, "") {
		t.release(row, nowMs)
		count++
	}
	return count
}

// releaseUnused releases the values of a process that no retained generation refers to.
func (t *values) releaseUnused(p *process, nowMs uint64) {
	var rows []*Value
	concrete(t.owned).Ascend(&Value{ProcessID: p.id}, func(row *Value) bool {
		if row.ProcessID == p.id {
			rows = append(rows, row)
		}
		return row.ProcessID == p.id
	})
	if len(rows) == 0 {
		return
	}
	used := make(map[string]bool)
	for ; p != nil; p = p.earlier() {
		if p.largeInput != nil {
			used[p.largeInput.SHA256] = true
		}
		for _, e := range p.events {
			if e.Large != nil {
				used[e.Large.SHA256] = true
			}
		}
	}
	for _, row := range rows {
		if !used[row.SHA256] {
			t.release(row, nowMs)
		}
		delete(used, row.SHA256) // one object for each hash is enough
	}
}

// adopt gives an upload to a process, and returns the reference to store. It changes nothing if the
// write has no large value, or if it returns an error. It must be a command's last check.
func (t *values) adopt(processID string, presented *registry.LargeValue) (*registry.LargeValue, *registry.Error) {
	return t.adoptAs(processID, presented, false)
}

// adoptAs is like adopt, and sets [Value.Moved].
func (t *values) adoptAs(processID string, presented *registry.LargeValue, moved bool) (*registry.LargeValue, *registry.Error) {
	if presented == nil {
		return nil, nil
	}
	id, _, _ := strings.Cut(presented.Receipt, ".")
	old, ok := t.rows.Get(id)
	if !ok || old.Secret == "" || old.Reference() != *presented {
		return nil, &registry.Error{Code: registry.CodeNotFound, Fields: registry.Fields{ProcessID: processID, Field: registry.FieldReceipt}}
	}
	row := *old
	row.Secret, row.By, row.ProcessID, row.SinceMs, row.Moved = "", "", processID, 0, moved
	t.replace(old, &row)
	return &registry.LargeValue{Size: row.Size, SHA256: row.SHA256}, nil
}

// hasLargeValues reports whether a worker that runs the process has to read the value store.
func (p *process) hasLargeValues() bool { return p.largeInput != nil || p.largeEvents }

// BeginUpload is the command for spec 11.1. The leader has generated ID and Secret.
type BeginUpload struct {
	ID     string `codec:"1,omitempty"`
	Secret string `codec:"2,omitempty"`
	Size   uint64 `codec:"3,omitempty"`
	SHA256 string `codec:"4,omitempty"`
}

func (*BeginUpload) Kind() Kind { return KindBeginUpload }

// An upload belongs to no process yet, so a token for some kinds may begin one.
func (*BeginUpload) processes() []string { return nil }

func (c *BeginUpload) apply(s *state, command Command) Result {
	if s.values.uploads.Len() >= maxUploads {
		return Result{Refusal: overloaded("uploads", maxUploads, maxUploads+1)}
	}
	row := &Value{ID: c.ID, ClusterID: s.ClusterID, Size: c.Size, SHA256: c.SHA256, Secret: c.Secret, SinceMs: s.ClockMs}
	if s.Format >= 4 && command.Caller != nil {
		row.By = command.Caller.Name
	}
	if _, taken := s.values.rows.Get(c.ID); !taken {
		s.values.replace(nil, row)
	}
	return Result{}
}

// ForgetValues removes the given rows, if they have belonged to no process since before a time. Their
// objects can be deleted afterwards, because no write can refer to them any more.
type ForgetValues struct {
	IDs      []string `codec:"1,omitempty"`
	BeforeMs uint64   `codec:"2,omitempty"`
}

func (*ForgetValues) Kind() Kind { return KindForgetValues }

func (c *ForgetValues) apply(s *state, _ Command) Result {
	for _, id := range c.IDs {
		if row, ok := s.values.rows.Get(id); ok && row.ProcessID == "" && row.SinceMs < c.BeforeMs {
			s.values.replace(row, nil)
		}
	}
	return Result{}
}

// Value returns the row of an upload or a large value.
func (v View) Value(id string) (Value, bool) {
	if row, ok := v.state.values.rows.Get(id); ok {
		return *row, true
	}
	return Value{}, false
}

// Values iterates over the values that belong to processes, by process ID.
func (v View) Values() iter.Seq[Value] {
	return func(yield func(Value) bool) { v.state.values.owned.Scan(func(row *Value) bool { return yield(*row) }) }
}

// Uploads iterates over the unused uploads by caller and then by time, starting at the given position.
func (v View) Uploads(by string, sinceMs uint64) iter.Seq[Value] {
	return func(yield func(Value) bool) {
		v.state.values.uploads.Ascend(&Value{By: by, SinceMs: sinceMs}, func(row *Value) bool { return yield(*row) })
	}
}

// UnownedValues returns up to most values that have belonged to no process since before a time.
func (v View) UnownedValues(beforeMs uint64, most int) (found []Value) {
	v.state.values.unowned.Scan(func(at moment) bool {
		if at.ms >= beforeMs || len(found) == most {
			return false
		}
		row, _ := v.Value(at.id)
		found = append(found, row)
		return true
	})
	return found
}

// ValueAt returns the large value that a process holds. Errors: NotFound, PermissionDenied.
func (v View) ValueAt(caller *registry.Caller, at registry.ValueLocation) (Value, error) {
	s, fields := v.state, registry.Fields{ProcessID: at.ProcessID}
	if !s.mayUse(caller, at.ProcessID) {
		return Value{}, registry.Errorf(registry.CodePermissionDenied, fields, "%s is not allowed to read process `%s`", caller.Name, at.ProcessID)
	}
	p, ok := s.processes.Get(at.ProcessID)
	if !ok {
		return Value{}, notFound(at.ProcessID)
	}
	find := s.inLife
	if at.Entry == registry.EntryResult { // an await knows only the generation in which it began
		find = s.latestOf
	}
	if p = find(p.id, cmp.Or(at.Life, p.life)); p != nil {
		if large := p.largeAt(at.Entry); large != nil {
			if row := s.values.first(p.id, large.SHA256); row != nil {
				return *row, nil
			}
		}
	}
	fields.Field = "entry"
	return Value{}, registry.Errorf(registry.CodeNotFound, fields,
		"process `%s` has no large value at %q: give input, result, or the sequence number of an event that has one", at.ProcessID, at.Entry)
}

func (p *process) largeAt(entry string) *registry.LargeValue {
	switch sequence, _ := strconv.ParseUint(entry, 10, 64); {
	case entry == registry.EntryInput:
		return p.largeInput
	case entry == registry.EntryResult && p.ended():
		return p.terminal.Large
	case sequence > 0 && sequence <= uint64(len(p.events)):
		return p.events[sequence-1].Large
	}
	return nil
}
