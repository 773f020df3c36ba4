package model

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// SerialKey returns the serial key of a process, or "".
func (p *Process) SerialKey() string {
	if p.Registration.Serial == nil {
		return ""
	}
	return p.Registration.Serial.Key
}

// SerialQueue returns the queue of a serial key, which can begin with a pruned process. See spec A35.
func (s *State) SerialQueue(key string) (queue []*Process) {
	for p := range s.withPruned {
		if p.SerialKey() == key && (p.State == registry.StateRunning || s.live(p.Lease) && !strings.HasPrefix(key, "schedule/")) {
			queue = append(queue, p)
		}
	}
	slices.SortFunc(queue, func(a, b *Process) int { return cmp.Compare(a.origin(), b.origin()) })
	return queue
}

// serialWait returns nil unless p waits for its serial key.
func (s *State) serialWait(p *Process) *registry.SerialWait {
	if p.Registration.Serial == nil {
		return nil
	}
	queue := s.SerialQueue(p.SerialKey())
	if i := slices.Index(queue, p); i > 0 {
		return &registry.SerialWait{Ahead: queue[i-1].Registration.ID, Holder: queue[0].Registration.ID}
	}
	return nil
}

// withClaimable calls do for a process that a claim by ID may lease. See spec 5.26.
func (s *State) withClaimable(id string, do func(p *Process) Answer) Answer {
	return s.withRunning(id, func(p *Process) Answer {
		if s.serialWait(p) != nil {
			return refuse(registry.CodeBusy, id)
		}
		if p.hasLargeValues() { // of the model's claims, only ClaimNext can accept references
			return refuse(registry.CodeUnsupported, id)
		}
		return do(p)
	})
}

// SerialAncestors returns the ancestors of p that have a serial key, the nearest first.
func (s *State) SerialAncestors(p *Process) (ancestors []*Process) {
	for above := s.Parent(p); above != nil; above = s.Parent(above) {
		if above.Registration.Serial != nil {
			ancestors = append(ancestors, above)
		}
	}
	return ancestors
}

// deadlocksWith returns the ancestor for which the new process p would wait, or nil.
func (s *State) deadlocksWith(p *Process) *Process {
	ancestors := s.SerialAncestors(p)
	if p.Registration.Serial == nil || ancestors == nil {
		return nil
	}
	for _, above := range ancestors {
		if above.SerialKey() == p.SerialKey() {
			return above
		}
	}
	if s.waitsFor(p.SerialKey(), ancestors[0].SerialKey()) {
		return ancestors[0]
	}
	return nil
}

// waitsFor reports whether one serial key waits for another, directly or through other keys.
func (s *State) waitsFor(from, to string) bool {
	awaited := []string{from}
	for i := 0; i < len(awaited); i++ {
		for _, other := range s.Processes {
			key := other.SerialKey()
			if other.State == registry.StateRunning && other.AncestorKey == awaited[i] && key != "" && !slices.Contains(awaited, key) {
				awaited = append(awaited, key)
			}
		}
	}
	return slices.Contains(awaited, to)
}

// failInCycle fails a new generation whose key waits for that of its nearest unfinished serial ancestor.
func (s *State) failInCycle(p *Process) {
	ancestors := slices.DeleteFunc(s.SerialAncestors(p), func(above *Process) bool { return above.State != registry.StateRunning })
	if p.Registration.Serial == nil || len(ancestors) == 0 || !s.waitsFor(p.SerialKey(), ancestors[0].SerialKey()) {
		return
	}
	s.Revision--
	s.endByStore(p, registry.ProcessAwaitOutput{
		Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "serial_deadlock",
		Message: fmt.Sprintf("not run, because a job with its serial key %q waits for the key of one of its ancestors: take the keys in the same order in all jobs", p.SerialKey()),
	})
}

// spawnedBy returns the child whose spawn an operation records, or "".
func spawnedBy(op Op) string {
	var entry struct{ Kind, Child string }
	call, ok := op.(AppendEvent)
	if !ok || call.Request.EventType != "work.step" || json.Unmarshal(call.Request.Payload, &entry) != nil || entry.Kind != "spawn" {
		return ""
	}
	return entry.Child
}
