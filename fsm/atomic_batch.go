package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Batch applies its operations atomically; see spec A26. Each operation is encoded like a command
// in an entry, without the length prefix.
type Batch struct {
	Operations [][]byte `codec:"1,omitempty"`

	commands []Command
	// needed is the storage format that the operations require.
	needed need
}

// NewBatch returns the command for a batch.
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
		// Check the kind before decoding, so that batches never nest.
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

// busy is the operation code for a claim that found the lease held. That is not an error outside a
// batch, so it has no error code.
const busy = "Busy"

// apply gives each operation its own revision, and lets it see the changes of the earlier ones.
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

// refuseBatch rejects a batch because one of its operations was rejected.
func refuseBatch(operation int, code string, fields registry.Fields) Result {
	fields.Operation, fields.OperationCode = new(uint64(operation)), code
	return refuse(registry.CodeBatchRefused, fields)
}

// undoLog rolls back a batch when one of its operations is rejected. During a batch, each of the
// few functions that modify a table records here how to undo its change.
type undoLog struct {
	active bool
	steps  []func()
}

// note adds a function that undoes a change. Callers check active first, since the function
// costs an allocation.
func (u *undoLog) note(step func()) { u.steps = append(u.steps, step) }

// mark saves the parts of the state outside the tables at the start of a batch.
type mark struct {
	position     Position
	changes      int
	milestones   int
	gained       int
	permitEvents int
}

// beginBatch records all changes in the undo log until endBatch or rollBack.
func (s *state) beginBatch() mark {
	s.undo.active = true
	return mark{position: s.Position, changes: len(s.changes), milestones: len(s.milestones), gained: len(s.lines.gained), permitEvents: len(s.permitEvents)}
}

// endBatch keeps the changes of the batch.
func (s *state) endBatch() { *s.undo = undoLog{} }

// rollBack undoes all changes since the batch began. Revisions and fencing tokens that it consumed
// are reused, which is safe because no client has seen them.
func (s *state) rollBack(m mark) {
	steps := s.undo.steps
	*s.undo = undoLog{}
	for _, step := range slices.Backward(steps) {
		step()
	}
	s.Position = m.position
	s.changes, s.milestones = s.changes[:m.changes], s.milestones[:m.milestones]
	s.lines.gained, s.permitEvents = s.lines.gained[:m.gained], s.permitEvents[:m.permitEvents]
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
