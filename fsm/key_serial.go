package fsm

import (
	"cmp"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file runs the processes of a serial key one at a time, and rejects or fails children that would
// deadlock. See spec A35.

// serialKey returns the serial key of a process, or "".
func (p *process) serialKey() string {
	if p.keyed == nil || p.keyed.serial == nil {
		return ""
	}
	return p.keyed.serial.Key
}

func (p *process) ancestorKey() string {
	if p.keyed == nil {
		return ""
	}
	return p.keyed.ancestorKey
}

// inSerialQueue includes a finished process with a live lease, whose handler may still be running.
func (p *process) inSerialQueue() bool {
	key := p.serialKey()
	if p.ended() && strings.HasPrefix(key, rules.ScheduleKeyPrefix) {
		return false
	}
	return key != "" && (!p.ended() || p.leased())
}

// enqueue puts a new generation at the back of the queue of its serial key, if it has one.
func (s *state) enqueue(p *process) {
	if key := p.serialKey(); key != "" {
		_, p.queuedBehind = s.keyed.oldest(serialName(key))
	}
}

// passOn lets the first process of a serial key run, after another one has left the queue.
func (s *state) passOn(key string) {
	first, ok := s.keyed.oldest(serialName(key))
	if !ok {
		return
	}
	// The entry of a pruned lease has no process.
	if old, ok := s.processes.Get(first.id); ok && old.origin() == first.life && old.queuedBehind {
		p := *old
		p.queuedBehind = false
		s.put(old, &p)
	}
}

// keyWait is an edge of the wait-for graph: a process with the serial key from has an unfinished
// descendant, of generation life, with the serial key to.
type keyWait struct {
	from, to string
	life     uint64
}

func (a keyWait) before(b keyWait) bool {
	return cmp.Or(strings.Compare(a.from, b.from), strings.Compare(a.to, b.to), cmp.Compare(a.life, b.life)) < 0
}

// maxWaitsExamined limits the search for a deadlock, so that no entry takes long to apply.
const maxWaitsExamined = 1000

// leadsTo reports whether the processes of one serial key wait for those of another.
func (x *keyIndex) leadsTo(from, to string) bool {
	pending, seen := []string{from}, map[string]bool{from: true}
	for budget := maxWaitsExamined; len(pending) > 0 && !seen[to]; pending = pending[1:] {
		for after := (keyWait{from: pending[0]}); budget > 0; budget-- {
			var next keyWait
			concrete(x.waits).Ascend(after, func(w keyWait) bool { next = w; return false })
			if next.from != after.from {
				break
			}
			if !seen[next.to] {
				pending, seen[next.to] = append(pending, next.to), true
			}
			after.to, after.life = next.to, never
		}
	}
	return seen[to]
}

const fieldSerialKey = "serial.key"

// checkDeadlock rejects an attached child that would wait for one of its ancestors. Otherwise it
// returns the serial key of the nearest ancestor that has one, if the child has one too.
// failsCycle leaves a wait through other keys to endIfDeadlocked.
func (s *state) checkDeadlock(r *registry.ProcessRegistration, failsCycle bool) (ancestorKey string, _ *registry.Error) {
	if r.Serial == nil || r.Parent == nil || r.Parent.Detached {
		return "", nil
	}
	deadlock := func(ancestor *process) *registry.Error {
		return refuse(registry.CodeInvalidArgument, registry.Fields{ProcessID: ancestor.id, Field: fieldSerialKey}).Refusal
	}
	var nearest *process
	ancestor, _ := s.processes.Get(r.Provenance.CausedBy.ProcessID)
	for depth := 0; ancestor != nil && depth < registry.MaxTreeDepth; depth++ {
		if ancestor.serialKey() == r.Serial.Key {
			return "", deadlock(ancestor)
		}
		if nearest == nil && ancestor.serialKey() != "" {
			nearest = ancestor
		}
		if !ancestor.attached() {
			break
		}
		ancestor = s.linkedParent(ancestor)
	}
	switch {
	case nearest == nil:
		return "", nil
	case !failsCycle && s.keyed.leadsTo(r.Serial.Key, nearest.serialKey()):
		return "", deadlock(nearest)
	}
	return nearest.serialKey(), nil
}

// endIfDeadlocked finishes a new generation that closes a cycle, in the revision that began it, unless
// end is nil. It returns the process.
func (s *state) endIfDeadlocked(p *process, end *Ending) *process {
	if end == nil || !s.closesCycle(p) {
		return p
	}
	s.Revision = p.life - 1
	return s.endByStore(p, end).Process
}

// closesCycle reports whether the serial key of p waits for that of its nearest unfinished ancestor
// with one. A finished ancestor blocks nothing: if it is continued, it joins the back of its queue.
func (s *state) closesCycle(p *process) bool {
	if p.serialKey() == "" {
		return false
	}
	ancestor := p
	for depth := 0; ancestor.attached() && depth < registry.MaxTreeDepth; depth++ {
		ancestor = s.linkedParent(ancestor)
		if ancestor != nil && !ancestor.ended() && ancestor.serialKey() != "" {
			return s.keyed.leadsTo(p.serialKey(), ancestor.serialKey())
		}
	}
	return false
}

// HasSerialQueue reports whether the last process in the queue of a serial key is unfinished.
func (v View) HasSerialQueue(key string) bool {
	last, ok := v.state.keyed.newestBefore(serialName(key), never)
	if !ok {
		return false
	}
	p, ok := v.state.processes.Get(last.id)
	return ok && p.origin() == last.life && !p.ended()
}
