package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Batch is Batch of spec A26: operations that apply all or not at all. Each is
// a command as it would stand in an entry, without its length.
type Batch struct {
	Operations [][]byte `codec:"1,omitempty"`

	commands []Command
	// needed is the format that the operations need.
	needed need
}

// NewBatch makes the command body of a batch.
func NewBatch(commands []Command) (*Batch, error) {
	b := &Batch{}
	for _, c := range commands {
		data, needed, err := appendCommand(nil, c)
		if err != nil {
			return nil, err
		}
		if needed.format > b.needed.format {
			b.needed = needed
		}
		b.Operations = append(b.Operations, data[4:])
	}
	return b, b.check()
}

func (*Batch) Kind() Kind { return KindBatch }

// Commands returns the operations, which must not be changed.
func (b *Batch) Commands() []Command { return b.commands }

// check decodes the operations.
func (b *Batch) check() error {
	if len(b.Operations) == 0 || len(b.Operations) > registry.MaxBatchOperations {
		return fmt.Errorf("batch of %d operations", len(b.Operations))
	}
	b.commands = make([]Command, 0, len(b.Operations))
	for i, data := range b.Operations {
		// Looked at before it is decoded, so that batches never nest.
		if len(data) < 2 || !kinds[Kind(binary.BigEndian.Uint16(data))].batchable {
			return fmt.Errorf("operation %d cannot be part of a batch", i)
		}
		c, err := decodeCommand(data)
		if err == nil && c.Session != nil {
			err = errors.New("it has a session of its own")
		}
		if err != nil {
			return fmt.Errorf("operation %d: %w", i, err)
		}
		b.commands = append(b.commands, c)
	}
	return nil
}

// busy takes the place of an error code if a claim found somebody else's lease. Outside of a
// batch that is no error, so it has no code.
const busy = "Busy"

// Each operation sees the changes of the earlier ones, and has a revision of its own.
func (b *Batch) apply(s *state, batch Command) Result {
	begin := s.beginBatch()
	result := Result{Batch: make([]Result, 0, len(b.commands))}
	for i, c := range b.commands {
		c.Caller = batch.Caller
		one := Result{Refusal: s.checkCaller(c)}
		if one.Refusal == nil {
			one = c.Body.apply(s, c)
		}
		switch {
		case one.LifeMismatch:
			s.rollBack(begin)
			return Result{LifeMismatch: true}
		case one.Refusal != nil:
			s.rollBack(begin)
			return refuseBatch(i, one.Refusal.Code.String(), one.Refusal.Fields)
		case one.Busy:
			s.rollBack(begin)
			return refuseBatch(i, busy, registry.Fields{ProcessID: one.Lease.ProcessID, FencingToken: &one.Lease.FencingToken})
		}
		one.Answered = s.answered()
		result.Batch = append(result.Batch, one)
	}
	s.endBatch()
	return result
}

// refuseBatch refuses a batch because one of its operations was refused.
func refuseBatch(operation int, code string, fields registry.Fields) Result {
	fields.Operation, fields.OperationCode = new(uint64(operation)), code
	return refuse(registry.CodeBatchRefused, fields)
}

// undoLog takes the changes of a batch back when one of its operations is refused. Tables
// are changed in few places. While a batch is being applied, each of them notes here how to
// undo its change.
type undoLog struct {
	active bool
	steps  []func()
}

// note adds a function that undoes a change. Callers check active first, since the function
// costs an allocation.
func (u *undoLog) note(step func()) { u.steps = append(u.steps, step) }

// mark has the parts of a state that are not in tables, as they were before a batch.
type mark struct {
	position   Position
	changes    int
	milestones int
	gained     int
}

// beginBatch has all changes noted in the undo log until endBatch or rollBack.
func (s *state) beginBatch() mark {
	s.undo.active = true
	return mark{position: s.Position, changes: len(s.changes), milestones: len(s.milestones), gained: len(s.lines.gained)}
}

// endBatch keeps the changes of the batch.
func (s *state) endBatch() { *s.undo = undoLog{} }

// rollBack takes back all changes since the batch began. A revision or a
// fencing token that an operation took is given to the next command, since
// nobody was told of it.
func (s *state) rollBack(m mark) {
	steps := s.undo.steps
	*s.undo = undoLog{}
	for _, step := range slices.Backward(steps) {
		step()
	}
	s.Position = m.position
	s.changes, s.milestones = s.changes[:m.changes], s.milestones[:m.milestones]
	s.lines.gained = s.lines.gained[:m.gained]
}

// takeBack undoes put.
func (s *state) takeBack(old, p *process) {
	if old != nil {
		s.put(p, old)
		return
	}
	s.processes.Delete(p.id)
	s.reindex(p, nil)
}
