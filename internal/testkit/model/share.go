package model

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// inheritCaps returns a limit whose absent caps, unit rates and pausing kinds are those of another.
// Either may be nil. See spec A31.
func inheritCaps(limit, from *registry.Limit) *registry.Limit {
	if limit == nil || from == nil {
		return limit
	}
	merged := *limit
	merged.Unfinished, merged.Bytes = cmp.Or(limit.Unfinished, from.Unfinished), cmp.Or(limit.Bytes, from.Bytes)
	merged.UnitRates, merged.PausableBy = cmp.Or(limit.UnitRates, from.UnitRates), cmp.Or(limit.PausableBy, from.PausableBy)
	return &merged
}

// ignoresClaims reports whether a limit has only parts that no claim counts against: caps, and those for steps.
func ignoresClaims(limit registry.Limit) bool {
	others := registry.Limit{Unfinished: limit.Unfinished, Bytes: limit.Bytes, UnitRates: limit.UnitRates, PausableBy: limit.PausableBy}
	return limit != registry.Limit{} && limit == others
}

// shareUsed returns the number and the size of a key's unfinished processes.
func (s *State) shareUsed(key string) (unfinished, bytes uint64) {
	for _, p := range s.Processes {
		if p.State == registry.StateRunning && slices.Contains(p.keys(), key) {
			unfinished++
			bytes += p.size()
		}
	}
	return unfinished, bytes
}

func (p *Process) size() uint64 {
	in := p.Registration.Input
	size := 512 + len(p.Registration.ID) + len(slices.Concat(in.Call, in.Payload, in.CreateRequest, in.TurnInput, in.OutputContract, in.Metadata))
	for _, e := range p.Events {
		size += 128 + len(e.Payload)
	}
	return uint64(size)
}

// exceedsShare reports whether the new process p must be rejected.
func (s *State) exceedsShare(p *Process) bool {
	if cause := s.Processes[p.cause()]; cause != nil && cause.State == registry.StateRunning && (cause.Leased || cause.FirstStarted != nil) {
		return false
	}
	exceeds := func(value uint64, most *uint64) bool { return most != nil && *most > 0 && value > *most }
	return slices.ContainsFunc(p.keys(), func(key string) bool {
		r, _ := s.inForce(key)
		if r.Limit == nil {
			return false
		}
		unfinished, bytes := s.shareUsed(key)
		return exceeds(unfinished+1, r.Limit.Unfinished) || exceeds(bytes+p.size(), r.Limit.Bytes)
	})
}
