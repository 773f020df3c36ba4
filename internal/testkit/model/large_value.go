package model

import (
	"maps"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/registry"
)

// Value is an object in the value store. See spec 11.1.
type Value struct {
	// LargeValue has its receipt until a write has used it.
	registry.LargeValue
	// ProcessID is its owner. Without one, SinceMs is the start of its grace period.
	ProcessID string
	SinceMs   uint64
}

// BeginUpload models spec 11.1. ID and the receipt are those that the implementation chose.
type BeginUpload struct {
	ID    string
	Value registry.LargeValue
}

func (op BeginUpload) step(s *State) Answer {
	s.Values[op.ID] = Value{LargeValue: op.Value, SinceMs: s.ClockMs}
	return Answer{}
}

// ForgetValues removes those of the values whose grace period began before a time.
type ForgetValues struct {
	IDs      []string
	BeforeMs uint64
}

func (op ForgetValues) step(s *State) Answer {
	maps.DeleteFunc(s.Values, func(id string, v Value) bool {
		return slices.Contains(op.IDs, id) && v.ProcessID == "" && v.SinceMs < op.BeforeMs
	})
	return Answer{}
}

// adopt uses up the receipt of a write that will be stored, and returns the reference without it.
// presented may be nil.
func (s *State) adopt(processID string, presented *registry.LargeValue) (stored *registry.LargeValue, ok bool) {
	if presented == nil {
		return nil, true
	}
	for id, v := range s.Values {
		if v.LargeValue == *presented {
			stored = &registry.LargeValue{Size: v.Size, SHA256: v.SHA256}
			s.Values[id] = Value{LargeValue: *stored, ProcessID: processID}
			return stored, true
		}
	}
	return nil, false
}

// releaseValues starts the grace period of a deleted process's values.
func (s *State) releaseValues(processID string) {
	for id, v := range s.Values {
		if v.ProcessID == processID {
			s.Values[id] = Value{LargeValue: v.LargeValue, SinceMs: s.ClockMs}
		}
	}
}

// releaseInput starts the grace period of an input that is replaced. Objects with the same bytes
// are interchangeable, so it takes the first.
func (s *State) releaseInput(p *Process) {
	input := p.Registration.LargeInput
	for _, id := range slices.Sorted(maps.Keys(s.Values)) {
		if v := s.Values[id]; input != nil && v.ProcessID == p.Registration.ID && v.LargeValue == *input {
			s.Values[id] = Value{LargeValue: v.LargeValue, SinceMs: s.ClockMs}
			return
		}
	}
}

// hasLargeValues reports whether only a claim that accepts references may lease the process. See
// spec 11.2.
func (p *Process) hasLargeValues() bool {
	return p.Registration.LargeInput != nil || slices.ContainsFunc(p.Events, func(e Event) bool { return e.Large != nil })
}

// ValueAt models ReadValue of spec 11.2. It returns nil for NotFound.
func (s *State) ValueAt(at registry.ValueLocation) *registry.LargeValue {
	p := s.Processes[at.ProcessID]
	if at.Life != 0 && at.Entry == "result" { // spec 15.1
		p = s.following(at.ProcessID, at.Life)
	} else if at.Life != 0 {
		p = s.generation(at.ProcessID, at.Life)
	}
	switch {
	case p == nil:
		return nil
	case at.Entry == "input":
		return p.Registration.LargeInput
	case at.Entry == "result":
		return p.recordAnswer().Record.LargeResult
	}
	for _, e := range p.Events {
		if strconv.FormatUint(e.Sequence, 10) == at.Entry {
			return e.Large
		}
	}
	return nil
}
