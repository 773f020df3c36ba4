package fsm

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file holds the retention rules and finds the processes that they allow to be deleted. See
// spec A29.

// SetRetention stores a rule. It replaces the earlier rule for the same kind.
type SetRetention struct {
	Rule registry.RetentionRule `codec:"1"`
}

// RemoveRetention removes the rule of a kind of processes.
type RemoveRetention struct {
	OfKind string `codec:"1,omitempty"`
}

func (*SetRetention) Kind() Kind    { return KindSetRetention }
func (*RemoveRetention) Kind() Kind { return KindRemoveRetention }

func (c *SetRetention) apply(s *state, _ Command) Result {
	at, found := s.findRetention(c.Rule.Kind)
	if count := uint64(len(s.retention)) + 1; !found && count > registry.MaxRetentionRules {
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxRetentionRules, count, registry.Fields{Field: "retention"})}
	}
	// Frozen copies share the old list.
	s.retention = slices.Clone(s.retention)
	if found {
		s.retention[at] = c.Rule
	} else {
		s.retention = slices.Insert(s.retention, at, c.Rule)
	}
	return Result{}
}

func (c *RemoveRetention) apply(s *state, _ Command) Result {
	if at, found := s.findRetention(c.OfKind); found {
		s.retention = slices.Delete(slices.Clone(s.retention), at, at+1)
	}
	return Result{}
}

// findRetention returns the place of the rule of a kind, or where it would be.
func (s *state) findRetention(kind string) (int, bool) {
	return slices.BinarySearchFunc(s.retention, kind, func(r registry.RetentionRule, kind string) int { return strings.Compare(r.Kind, kind) })
}

// outlived reports whether a finished process may be deleted at nowMs: its retention period has
// elapsed and no other process needs it, apart from those that are going to be deleted first.
func (s *state) outlived(p *process, nowMs uint64, going map[string]bool) bool {
	at, found := s.findRetention(p.common.Identity.Kind)
	if !found {
		if at, found = s.findRetention(""); !found {
			return false
		}
	}
	keepMs := s.retention[at].FailedMs
	if p.succeeded() {
		keepMs = s.retention[at].CompletedMs
	}
	return keepMs > 0 && addClamped(p.updatedAtMs, keepMs, 0) <= nowMs && !s.needed(p, going)
}

func (p *process) succeeded() bool {
	return p.ended() && p.terminal.Semantics.Terminal.State == registry.StateCompleted
}

// needed reports whether another process may still read a finished one: a process that it resumed,
// or its parent, which would submit it again if it were gone. An unsuccessful parent may be retried
// manually, and its copies are the evidence of that.
func (s *state) needed(p *process, going map[string]bool) bool {
	if s.queue.wokenBy[p.id] > 0 || s.trees.descendants[p.firstLife()].Running > 0 {
		return true
	}
	if p.provenance.CausedBy == nil || going[p.causeID()] {
		return false
	}
	cause, ok := s.processes.Get(p.provenance.CausedBy.ProcessID)
	// If two processes name each other as their cause, the older one can be deleted.
	return ok && (!cause.ended() || !cause.succeeded() && cause.firstLife() < p.firstLife())
}

// Retention returns the rules, by kind ascending. They must not be changed.
func (v View) Retention() []registry.RetentionRule { return v.state.retention }

// RetentionPass scans the finished processes, oldest first, for those whose retention period has
// elapsed.
type RetentionPass struct {
	// NowMs is the current time. The state's clock does not advance without writes.
	NowMs uint64
	// Done is true once Next has scanned all processes.
	Done bool
	last moment
}

// maxLooked bounds the processes that one call of Next looks at. It then holds the lock of
// the state for as long as a page of a list does, since a process costs more here.
const maxLooked = registry.MaxPageExamined / 4

// eventsPerLook is how many events take about as long to scan as one process.
const eventsPerLook = 32

// Next scans the next processes and returns those that can be deleted.
func (r *RetentionPass) Next(v View) (found []Prunable) {
	s := v.state
	shortest := ^uint64(0)
	for _, rule := range s.retention {
		for _, ms := range []uint64{rule.CompletedMs, rule.FailedMs} {
			if ms > 0 {
				shortest = min(shortest, ms)
			}
		}
	}
	// A chain of jobs, each caused by the one before, is deleted in one pass.
	looked, going := 0, make(map[string]bool)
	r.Done = true
	s.ended.Ascend(r.last, func(at moment) bool {
		if at == r.last {
			return true
		}
		if addClamped(at.ms, shortest, 0) > r.NowMs {
			return false
		}
		if looked >= maxLooked || len(found) == maxPrunedProcesses {
			r.Done = false
			return false
		}
		looked++
		r.last = at
		if p, _ := s.processes.Get(at.id); s.outlived(p, r.NowMs, going) && !s.didWithoutAChild(p, &looked) {
			going[p.id] = true
			found = append(found, Prunable{ProcessID: p.id, Revision: p.revision})
		}
		return true
	})
	return found
}

// didWithoutAChild reports whether a process completed although a child that it awaited did not
// succeed. Only its event log stops a bulk operation from continuing that child. Each child is
// added to looked, and so is a long log.
func (s *state) didWithoutAChild(p *process, looked *int) bool {
	if !p.succeeded() {
		return false
	}
	*looked += len(p.events) / eventsPerLook
	return slices.ContainsFunc(p.events, func(e *event) bool {
		id, awaited := rules.AwaitedChild(e.ReplayKey)
		if !awaited {
			return false
		}
		*looked++
		child, ok := s.processes.Get(id)
		return ok && child.ended() && !child.succeeded()
	})
}
