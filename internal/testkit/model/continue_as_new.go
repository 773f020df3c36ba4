package model

import (
	"cmp"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// ContinueAsNew models spec 15.1 for jobs without permits. It retains any number of request IDs.
type ContinueAsNew struct {
	ProcessID  string
	Input      registry.JSON
	LargeInput *registry.LargeValue `json:",omitempty"`
	Fence      registry.Fence
}

func (op ContinueAsNew) step(s *State) Answer {
	if p := s.Processes[op.ProcessID]; p != nil && p.Origin != 0 && p.Earlier.Lease.Fencing == op.Fence.FencingToken {
		return Answer{}
	}
	return s.withFence(op.ProcessID, &op.Fence, true, func(old *Process) Answer {
		switch {
		case old.State != registry.StateRunning:
			return old.refuseTerminal()
		case old.isStopping():
			return refuse(registry.CodeBusy, op.ProcessID)
		case s.hasUnfinishedChild(old):
			return refuse(registry.CodeInvalidArgument, op.ProcessID)
		}
		large, ok := s.adopt(op.ProcessID, op.LargeInput)
		if !ok {
			return refuse(registry.CodeNotFound, op.ProcessID)
		}
		old.endTails()
		s.release(old)
		old.ContinuedAtMs = s.ClockMs
		p := s.nextGeneration(old)
		p.Registration.Input, p.Registration.LargeInput = registry.ProcessInput{Kind: registry.InputExternal, Metadata: op.Input}, large
		s.Processes[op.ProcessID] = p
		s.Archive.retain(old.Earlier)
		s.Archive.add(old)
		s.releaseUnused(p)
		s.endReliances(p)
		return Answer{}
	})
}

// nextGeneration follows the table in spec 15.1, but for the input.
func (s *State) nextGeneration(old *Process) *Process {
	p := &Process{
		Registration: old.Registration, Hash: old.Hash, State: registry.StateRunning, CreatedAtMs: s.ClockMs, BeganMs: old.BeganMs,
		ExternalRef: old.ExternalRef, Acked: map[uint64]bool{}, Lease: Lease{Fencing: old.Lease.Fencing}, Marked: old.Marked,
		Runs:      registry.ProcessRuns{HandlerVersion: old.Runs.HandlerVersion, Usage: old.Runs.Usage, Warnings: slices.Compact(slices.Clone(old.Runs.Warnings))},
		FirstLife: old.FirstLife, Origin: old.origin(), Earlier: old.clone(), Streams: old.Streams,
		Merged: old.Merged, AncestorKey: old.AncestorKey, Reliers: old.Reliers, Successor: old.Successor, SignalIDs: map[string][32]byte{},
	}
	p.Earlier.Earlier = nil
	p.Runs.FailureOf = old.Runs.FailureOf
	if p.derivesKeys() {
		p.Registration.Parent = new(*old.Registration.Parent)
		p.Registration.Parent.KeyEpoch++
	}
	for name := range p.Streams {
		p.editStream(name, func(st *Stream) { st.Begun = len(st.Pieces) })
	}
	maps.Copy(p.SignalIDs, old.SignalIDs)
	unread := s.unreadSignals(old)
	p.carry(unread)
	if len(submitted(unread)) == len(submitted(old.Events)) {
		p.InitialSignals = old.InitialSignals
	}
	for _, e := range old.Events {
		carried := slices.ContainsFunc(unread, func(signal Event) bool { return signal.Sequence == e.Sequence })
		if e.EventType == signalType && e.ReplayKey != "" && !carried {
			p.SignalIDs[e.ReplayKey] = e.PayloadHash
		}
	}
	lives := append(slices.Clone(old.PastLives), registry.PastLife{
		Life: old.Life, State: registry.StateRunning, AsNew: true, EndedAtMs: s.ClockMs, ContinuedAtMs: s.ClockMs,
		KeptEvents: uint64(len(unread)), Epoch: old.epoch() + 1,
	})
	s.changed(p)
	p.Life, p.PastLives = p.Revision, lives[max(0, len(lives)-8):]
	return p
}

func (p *Process) origin() uint64 { return cmp.Or(p.Origin, p.Life) }

// Succeeds reports whether p is the given generation, or has followed it by continuing as new.
func (p *Process) Succeeds(life uint64) bool { return p != nil && p.origin() <= life && life <= p.Life }

// following returns the latest retained generation that succeeds the given one, or nil.
func (s *State) following(id string, life uint64) *Process {
	p := s.Processes[id]
	for p != nil && !p.Succeeds(life) {
		p = p.Earlier
	}
	return p
}

// Outgrew reports whether another process began before the oldest generation that p retains, which has
// continued as new.
func (p *Process) Outgrew(other *Process) bool {
	return p.Origin != 0 && other.origin() < p.Earlier.Life
}

// lowestVersion is the handler version of a process that no handler has begun.
func (p *Process) lowestVersion() uint32 {
	if p.Origin == 0 {
		return 0
	}
	return p.Earlier.Runs.HandlerVersion
}

func (p *Process) isStopping() bool {
	return p.AbandonRequest != nil || slices.ContainsFunc(p.Events, func(e Event) bool { return e.EventType == "process.cancel_requested" })
}

func (s *State) hasUnfinishedChild(p *Process) bool {
	for _, child := range s.Processes {
		if child.State == registry.StateRunning && s.Parent(child) == p {
			return true
		}
	}
	return false
}

// releaseUnused keeps one object for each value that a retained generation refers to.
func (s *State) releaseUnused(p *Process) {
	used := map[registry.LargeValue]bool{}
	for _, generation := range []*Process{p, p.Earlier} {
		if input := generation.Registration.LargeInput; input != nil {
			used[*input] = true
		}
		for _, e := range generation.Events {
			if e.Large != nil {
				used[*e.Large] = true
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.Values)) {
		v := s.Values[id]
		if v.ProcessID != p.Registration.ID {
			continue
		}
		if !used[v.LargeValue] {
			s.Values[id] = Value{LargeValue: v.LargeValue, SinceMs: s.ClockMs}
		}
		delete(used, v.LargeValue)
	}
}

func (s *State) endReliances(p *Process) {
	for _, holder := range s.Processes {
		if slices.Contains(holder.Reliers, p.FirstLife) {
			holder.Reliers = slices.DeleteFunc(slices.Clone(holder.Reliers), func(life uint64) bool { return life == p.FirstLife })
		}
	}
}
