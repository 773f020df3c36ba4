package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file holds the table of bulk operations. An operation first lists its processes. Each leaves
// the list in the same command that changes or skips it, so it is handled exactly once. See spec
// A33 and ADR 0029.

// Bulk is the stored row of a bulk operation. Changing it does not create a revision.
type Bulk struct {
	ID   uint64            `codec:"1,omitempty"`
	Spec registry.BulkSpec `codec:"2"`
	By   registry.Author   `codec:"3,omitempty"`
	// BeganAtMs and Revision describe the state when the operation started.
	BeganAtMs uint64 `codec:"4,omitempty"`
	Revision  uint64 `codec:"5,omitempty"`

	State     registry.BulkState `codec:"6,omitempty"`
	Halted    *registry.Pause    `codec:"7,omitempty"`
	EndedAtMs uint64             `codec:"8,omitempty"`
	Cursor    BulkCursor         `codec:"9"`
	// Steps counts the steps that were applied.
	Steps uint64 `codec:"10,omitempty"`

	Selected uint64               `codec:"11,omitempty"`
	Done     uint64               `codec:"12,omitempty"`
	Children uint64               `codec:"13,omitempty"`
	Refused  []registry.BulkCount `codec:"14,omitempty"`
}

// BulkCursor says where and when the next step begins.
type BulkCursor struct {
	// Listed is true once the list is complete. After is a process ID: a position in that list if
	// so, and among all processes otherwise.
	Listed bool   `codec:"1,omitempty"`
	After  string `codec:"2,omitempty"`
	// NotBeforeMs is on the cluster clock.
	NotBeforeMs uint64 `codec:"3,omitempty"`
}

// BulkItem is a selected process. While it is pending, it has its generation and its parent's ID.
// Once skipped, it has the reason and the ID that the reason refers to.
type BulkItem struct {
	ProcessID string `codec:"1,omitempty"`
	Life      uint64 `codec:"2,omitempty"`
	Refusal   string `codec:"3,omitempty"`
	OtherID   string `codec:"4,omitempty"`
	// SerialKey and Rank order the pending processes of a serial key. They are continued in the order
	// of their first registration, and canceled from the back, so that none starts in between.
	SerialKey string `codec:"5,omitempty,format=3"`
	Rank      uint64 `codec:"6,omitempty,format=3"`
}

// inQueue is the item's position among the pending ones with its serial key, if it has one.
func (i *BulkItem) inQueue() keyHolder {
	if i.SerialKey == "" {
		return keyHolder{}
	}
	return keyHolder{serialName(i.SerialKey), i.Rank, i.ProcessID}
}

// bulk is a row with its lists. It is modified in place, so freezing the state copies it.
type bulk struct {
	Bulk
	pending orderedMap[string, BulkItem]
	refused orderedMap[string, BulkItem]
	// pendingChildren counts the pending processes by the id of their parent.
	pendingChildren map[string]int
	pendingSerial   tree[keyHolder]
}

func newBulk(row Bulk) *bulk {
	return &bulk{
		Bulk: row, pending: newOrderedMap[string, BulkItem](), refused: newOrderedMap[string, BulkItem](),
		pendingChildren: make(map[string]int), pendingSerial: newTree(keyHolder.before),
	}
}

func (b *bulk) add(item BulkItem) {
	b.pending.Set(item.ProcessID, item)
	b.pendingChildren[item.OtherID]++
	move(b.pendingSerial, keyHolder{}, item.inQueue())
}

// bulks holds the bulk operations in ID order.
type bulks struct {
	rows []*bulk
	// items counts the processes in all their lists.
	items int
}

func (t *bulks) freeze() (copies []*bulk) {
	for _, b := range t.rows {
		copies = append(copies, &bulk{Bulk: b.Bulk, pending: copyMap(b.pending), refused: copyMap(b.refused)})
	}
	return copies
}

func (t *bulks) get(id uint64) *bulk {
	for _, b := range slices.Backward(t.rows) {
		if b.ID == id {
			return b
		}
	}
	return nil
}

func (t *bulks) remove(b *bulk) {
	t.items -= b.items()
	t.rows = slices.DeleteFunc(t.rows, func(other *bulk) bool { return other == b })
}

func (b *bulk) items() int { return b.pending.Len() + b.refused.Len() }

func (b *bulk) end(nowMs uint64) {
	b.EndedAtMs, b.pending, b.pendingChildren = nowMs, newOrderedMap[string, BulkItem](), nil
	b.pendingSerial = newTree(keyHolder.before)
}

// StartBulk creates a bulk operation and returns its ID.
type StartBulk struct {
	Spec registry.BulkSpec `codec:"1"`
	By   registry.Author   `codec:"2,omitempty"`
}

// SetBulkState pauses, resumes or stops a bulk operation. A zero State removes a finished one.
type SetBulkState struct {
	ID     uint64             `codec:"1,omitempty"`
	State  registry.BulkState `codec:"2,omitempty"`
	By     registry.Author    `codec:"3,omitempty"`
	Reason string             `codec:"4,omitempty"`
}

// StepBulk is one bounded step of a running bulk operation. The leader proposes it on its own.
type StepBulk struct {
	ID uint64 `codec:"1,omitempty"`
	// Steps is the step count that the leader read. Cursor is the position after this step.
	Steps  uint64     `codec:"2,omitempty"`
	Cursor BulkCursor `codec:"3"`

	Select  []BulkItem    `codec:"4,omitempty"`
	Refuse  []BulkItem    `codec:"5,omitempty"`
	Lives   []NextLife    `codec:"6,omitempty"`
	Cancel  []AppendEvent `codec:"7,omitempty"`
	Release []string      `codec:"8,omitempty"`
}

func (*StartBulk) Kind() Kind    { return KindStartBulk }
func (*SetBulkState) Kind() Kind { return KindSetBulkState }
func (*StepBulk) Kind() Kind     { return KindStepBulk }

func (c *StartBulk) apply(s *state, _ Command) Result {
	if len(s.bulks.rows) >= registry.MaxBulks {
		oldest := slices.IndexFunc(s.bulks.rows, func(b *bulk) bool { return b.State.Ended() })
		if oldest < 0 {
			return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxBulks, registry.MaxBulks+1, registry.Fields{Field: "bulks"})}
		}
		s.bulks.remove(s.bulks.rows[oldest])
	}
	s.LastBulk++
	s.bulks.rows = append(s.bulks.rows, newBulk(Bulk{ID: s.LastBulk, Spec: c.Spec, By: c.By, BeganAtMs: s.ClockMs, Revision: s.Revision, State: registry.BulkRunning}))
	return Result{Bulk: s.LastBulk}
}

func (c *SetBulkState) apply(s *state, _ Command) Result {
	switch b, remove := s.bulks.get(c.ID), c.State == 0; {
	case b == nil:
		return Result{Refusal: unknownBulk(c.ID)}
	case b.State == c.State:
	case b.State.Ended() != remove:
		return refuse(registry.CodeInvalidArgument, registry.Fields{Field: fieldBulk, Value: &c.ID, State: b.State.String()})
	case remove:
		s.bulks.remove(b)
	case c.State == registry.BulkRunning:
		b.State, b.Halted = c.State, nil
	default:
		b.State, b.Halted = c.State, &registry.Pause{By: c.By, AtMs: s.ClockMs, Reason: c.Reason}
		if b.State.Ended() {
			s.bulks.items -= b.pending.Len()
			b.end(s.ClockMs)
		}
	}
	return Result{Bulk: c.ID}
}

// fieldBulk marks an error that refers to a bulk operation. The error's Value is its ID.
const fieldBulk = "bulk"

func unknownBulk(id uint64) *registry.Error {
	return registry.Errorf(registry.CodeNotFound, registry.Fields{Field: fieldBulk, Value: &id}, "unknown bulk operation %d", id)
}

func (c *StepBulk) apply(s *state, _ Command) Result {
	b := s.bulks.get(c.ID)
	if b == nil || b.State != registry.BulkRunning || b.Steps != c.Steps || !s.mayBegin(c.Lives) {
		return Result{LifeMismatch: true}
	}
	s.bulks.items -= b.items()
	for _, item := range c.Select {
		b.add(item)
		b.Selected++
	}
	for _, next := range c.Lives {
		s.beginLife(next, registry.PastLife{By: b.By, Reason: b.Spec.Reason, Bulk: b.ID})
		if !b.settle(BulkItem{ProcessID: next.ProcessID}) {
			b.takeAlong(next.ProcessID)
		}
	}
	for _, item := range c.Refuse {
		b.settle(item)
	}
	for i := range c.Cancel {
		s.changeRunning(b, c.Cancel[i].ProcessID, &c.Cancel[i])
	}
	for _, id := range c.Release {
		s.changeRunning(b, id, &UpdateProcess{ProcessID: id, NotBefore: new(registry.Moment)})
	}
	s.bulks.items += b.items()
	b.Cursor = c.Cursor
	b.Steps++
	if b.Cursor.Listed && b.pending.Len() == 0 {
		b.State = registry.BulkDone
		b.end(s.ClockMs)
	}
	return Result{}
}

// Skip reasons assigned by the state machine. Package decide has more.
const (
	RefusedPruned    = "pruned"
	RefusedOtherLife = "other_life"
	refusedEnded     = "ended"
	refusedLock      = "lock"
	refusedEvent     = "event_refused"
)

// changeRunning applies a command to a pending process. Running processes change too often for the
// leader to decide whether the command is still valid.
func (s *state) changeRunning(b *bulk, id string, body Body) {
	item := BulkItem{ProcessID: id}
	selected, _ := b.pending.Get(id)
	switch p, ok := s.processes.Get(id); {
	case !ok:
		item.Refusal = RefusedPruned
	case !p.succeeds(selected.Life):
		item.Refusal = RefusedOtherLife
	case p.ended():
		item.Refusal = refusedEnded
	case s.isLock(p): // it has become one since it was selected
		item.Refusal = refusedLock
	case body.apply(s, Command{}).Refusal != nil:
		item.Refusal = refusedEvent
	}
	b.settle(item)
}

// settle counts a process as done or skipped. It returns false if the process was not pending.
func (b *bulk) settle(item BulkItem) bool {
	selected, pending := b.pending.Delete(item.ProcessID)
	if !pending {
		return false
	}
	b.pendingChildren[selected.OtherID]--
	move(b.pendingSerial, selected.inQueue(), keyHolder{})
	if item.Refusal == "" {
		b.Done++
		return true
	}
	b.refused.Set(item.ProcessID, item)
	b.countRefusal(item.Refusal, func(count uint64) uint64 { return count + 1 })
	return true
}

// takeAlong counts a child that is continued with its parent. If the child was selected and skipped
// earlier, it is reclassified as done.
func (b *bulk) takeAlong(id string) {
	item, selected := b.refused.Delete(id)
	if !selected {
		b.Children++
		return
	}
	b.Done++
	b.countRefusal(item.Refusal, func(count uint64) uint64 { return count - 1 })
}

func (b *bulk) countRefusal(reason string, change func(uint64) uint64) {
	counts := slices.Clone(b.Refused) // records and frozen copies share the old list
	i := slices.IndexFunc(counts, func(c registry.BulkCount) bool { return c.Name == reason })
	if i < 0 {
		i, counts = len(counts), append(counts, registry.BulkCount{Name: reason})
	}
	counts[i].Count = change(counts[i].Count)
	b.Refused = slices.DeleteFunc(counts, func(c registry.BulkCount) bool { return c.Count == 0 })
}
