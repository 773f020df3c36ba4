package fsm

import (
	"cmp"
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
		s.retention[at] = mergeWhenFull(c.Rule, s.retention[at])
	} else {
		s.retention = slices.Insert(s.retention, at, mergeWhenFull(c.Rule, registry.RetentionRule{}))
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

// ruleOf returns the rule for a process. Without one, that is the zero rule, which retains forever.
func (s *state) ruleOf(p *process) registry.RetentionRule {
	for _, kind := range [...]string{p.common.Identity.Kind, ""} {
		if at, found := s.findRetention(kind); found {
			return s.retention[at]
		}
	}
	return registry.RetentionRule{}
}

// outlived reports whether a finished process may be deleted: it is old enough, and no other process
// needs it.
func (s *state) outlived(p *process, whenFull bool) bool {
	return s.oldEnough(p, s.ClockMs, whenFull) && !s.needed(p, nil) && !s.reliedOn(p, s.dueAt(s.ClockMs))
}

func (s *state) oldEnough(p *process, nowMs uint64, whenFull bool) bool {
	return s.periodElapsed(p, nowMs) || whenFull && s.expendable(p, nowMs)
}

// periodElapsed reports whether the rule of a finished process no longer retains it, by its age or
// because it has been archived.
func (s *state) periodElapsed(p *process, nowMs uint64) bool {
	rule := s.ruleOf(p)
	keepMs, untilArchived := rule.FailedMs, rule.FailedArchived
	if p.succeeded() {
		keepMs, untilArchived = rule.CompletedMs, rule.CompletedArchived
	}
	return keepMs > 0 && addClamped(p.updatedAtMs, keepMs, 0) <= nowMs || untilArchived && s.archive.stored(p)
}

// deletesArchived reports whether a rule can delete a process whatever its age.
func (s *state) deletesArchived() bool {
	return s.archive.ID != "" && slices.ContainsFunc(s.retention, func(r registry.RetentionRule) bool { return r.CompletedArchived || r.FailedArchived })
}

func (p *process) succeeded() bool {
	return p.ended() && p.terminal.Semantics.Terminal.State == registry.StateCompleted
}

// needed reports whether another process may still read a finished one: a process that it resumed,
// or its parent, which would submit it again if it were gone. An unsuccessful parent may be retried
// manually, and its copies are the evidence of that.
func (s *state) needed(p *process, going map[string]bool) bool {
	if s.queue.wokenBy[p.id] > 0 || s.trees.descendants[p.firstLife()].Running > 0 || s.pinned(p) {
		return true
	}
	return !going[p.causeID()] && s.retainingCause(p) != nil
}

// retainingCause returns the cause of p if that retains it, or nil. p may be nil.
func (s *state) retainingCause(p *process) *process {
	if p == nil || p.provenance.CausedBy == nil {
		return nil
	}
	cause, ok := s.processes.Get(p.causeID())
	// If two processes name each other as their cause, the older one can be deleted.
	if ok && !cause.outgrew(p) && (!cause.ended() || !cause.succeeded() && cause.firstLife() < p.firstLife()) {
		return cause
	}
	return nil
}

// Retention returns the rules, by kind ascending. They must not be changed.
func (v View) Retention() []registry.RetentionRule { return v.state.retention }

// RetentionPass scans the finished processes, oldest first, for those whose retention period has
// elapsed.
type RetentionPass struct {
	// NowMs is the current time. The state's clock does not advance without writes. With 0, the pass
	// finds only archived processes.
	NowMs uint64
	// TargetBytes, unless 0, makes the pass also find the processes that their rule allows to be deleted
	// when the state is full, but no more than bring the state down to this size.
	TargetBytes uint64
	// NewestEarlyMs is the latest update among the processes that the last call of Next has found before
	// the end of their period, or 0.
	NewestEarlyMs uint64
	// Done is true once Next has scanned all processes, or has reached the target.
	Done bool
	last moment
	// The pointer keeps this type comparable.
	backlog *retentionBacklog
	// listedOnly limits the pass to the processes in its backlog.
	listedOnly bool
}

// retentionBacklog has the processes that a pass must look at again.
type retentionBacklog struct {
	// held has the processes that the scan reached before the cause that retains them, by the root of
	// that cause. They move to freed when the root is chosen, so that one pass deletes a chain of jobs
	// in whatever order they finished.
	held  map[string][]heldProcess
	freed []string
}

func newRetentionBacklog(freed []string) *retentionBacklog {
	return &retentionBacklog{held: make(map[string][]heldProcess), freed: freed}
}

type heldProcess struct {
	id string
	// belowRoot means that its cause is an attached child, which is deleted after the chosen roots.
	belowRoot bool
}

// maxLooked bounds the processes that one call of Next looks at. It then holds the lock of
// the state for as long as a page of a list does, since a process costs more here.
const maxLooked = registry.MaxPageExamined / 4

// eventsPerLook is how many events take about as long to scan as one process.
const eventsPerLook = 32

// Next scans the next processes and returns those that can be deleted.
func (r *RetentionPass) Next(v View) (found []Prunable) {
	s := v.state
	shortest := r.shortestPeriod(s)
	r.NewestEarlyMs = 0
	if r.backlog == nil {
		r.backlog = newRetentionBacklog(nil)
	}
	scan := retentionScan{RetentionPass: r, retentionBacklog: r.backlog, state: s, going: make(map[string]bool), remainingBytes: v.Bytes()}
	r.Done = scan.lookAtFreed()
	anyAge := s.deletesArchived() && !r.makesRoom()
	s.ended.Ascend(r.last, func(at moment) bool {
		if at == r.last {
			return true
		}
		if r.listedOnly || !anyAge && addClamped(at.ms, shortest, 0) > r.NowMs {
			return false
		}
		if r.Done = r.Done && !scan.full(); r.Done {
			r.last = at
			scan.look(at.id)
			r.Done = scan.lookAtFreed()
		}
		return r.Done
	})
	scan.freed = append(scan.freed, scan.later...)
	r.Done = r.Done && len(scan.freed) == 0 || scan.reachesTarget()
	return scan.found
}

// shortestPeriod returns the age at which the scan stops.
func (r *RetentionPass) shortestPeriod(s *state) uint64 {
	shortest := never
	for _, rule := range s.retention {
		switch {
		case !r.makesRoom():
			shortest = min(shortest, cmp.Or(rule.CompletedMs, never), cmp.Or(rule.FailedMs, never))
		case rule.WhenFullAfterMs != nil:
			shortest = min(shortest, *rule.WhenFullAfterMs)
		}
	}
	return shortest
}

// retentionScan is one call of Next.
type retentionScan struct {
	*RetentionPass
	*retentionBacklog
	state  *state
	looked int
	found  []Prunable
	going  map[string]bool
	// later has the processes that are free once found has been deleted.
	later []string
	// remainingBytes is about the size of the state once found has been deleted.
	remainingBytes uint64
}

func (c *retentionScan) full() bool {
	return c.looked >= maxLooked || len(c.found) == maxPrunedProcesses || c.reachesTarget()
}

// lookAtFreed reports whether it has looked at all of them.
func (c *retentionScan) lookAtFreed() bool {
	for len(c.freed) > 0 && !c.full() {
		id := c.freed[len(c.freed)-1]
		c.freed = c.freed[:len(c.freed)-1]
		c.look(id)
	}
	return len(c.freed) == 0
}

func (c *retentionScan) look(id string) {
	s := c.state
	c.looked++
	p, ok := s.processes.Get(id)
	if !ok || !p.ended() || p.attached() || c.going[id] || !s.oldEnough(p, c.NowMs, c.makesRoom()) {
		return
	}
	if s.needed(p, c.going) {
		c.hold(p)
		return
	}
	if s.reliedOn(p, s.dueAt(c.NowMs)) || c.guardsAChild(p) {
		return
	}
	if c.makesRoom() && !c.countRoom(p) {
		return
	}
	c.going[id], c.found = true, append(c.found, Prunable{ProcessID: id, Revision: p.revision})
	for _, held := range c.held[id] {
		if held.belowRoot {
			c.later = append(c.later, held.id)
		} else {
			c.freed = append(c.freed, held.id)
		}
	}
	delete(c.held, id)
}

// hold remembers a process that is needed, if this pass may yet delete its cause.
func (c *retentionScan) hold(p *process) {
	cause, _ := c.state.processes.Get(p.causeID())
	root, belowRoot := c.state.rootOf(cause), cause.attached()
	switch {
	case root == nil || !root.ended() || !c.state.oldEnough(root, c.NowMs, c.makesRoom()):
	case c.going[root.id]:
		c.later = append(c.later, p.id)
	default:
		c.held[root.id] = append(c.held[root.id], heldProcess{p.id, belowRoot})
	}
}

// guardsAChild reports whether the log of a process may be all that stops a bulk operation from
// continuing a child that it awaited and did without. An unsuccessful process retains its children in
// turn, so it guards only those that would outlast it without a mark of their own. Each child counts
// as looked at, and so does a long log.
func (c *retentionScan) guardsAChild(p *process) bool {
	c.looked += len(p.events) / eventsPerLook
	return slices.ContainsFunc(p.events, func(e *event) bool {
		id, awaited := rules.AwaitedChild(e.ReplayKey)
		if !awaited {
			return false
		}
		c.looked++
		child, ok := c.state.processes.Get(id)
		if !ok || !child.ended() || child.succeeded() {
			return false
		}
		return p.succeeded() || child.causeID() == p.id && !child.runs().FailureRead && !c.state.periodElapsed(child, c.NowMs)
	})
}
