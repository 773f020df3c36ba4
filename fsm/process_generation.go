package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file continues and restarts finished processes, each as a new generation ("life"). The
// leader chooses the processes and the events that they keep; see package decide, spec A32 and
// ADR 0029.

// past holds what a process retains from its earlier generations.
type past struct {
	lives     []registry.PastLife
	firstLife uint64
	// inheritsVersion means that the generation keeps the handler version of the previous one.
	inheritsVersion bool
	// origin is 0 unless the generation began by continuing as new. See [process.origin].
	origin uint64
	// last is the previous generation in its final state. Its own last is nil.
	last *process
}

// firstLife returns the revision at which the process was first registered.
func (p *process) firstLife() uint64 {
	if p.past == nil {
		return p.life
	}
	return p.past.firstLife
}

// epoch returns the generation from which the idempotency keys of the job's steps are derived.
func (p *process) epoch() uint64 {
	if p.past == nil {
		return p.life
	}
	return rules.Epoch(p.life, p.past.lives)
}

// earlier returns the previous generation, or nil if none is retained.
func (p *process) earlier() *process {
	if p.past == nil {
		return nil
	}
	return p.past.last
}

// withoutEarlier returns a copy of a process that does not retain its previous generation.
func (p *process) withoutEarlier() *process {
	alone := *p
	if p.past != nil {
		alone.past, alone.bytes = new(*p.past), p.ownBytes()
		alone.past.last = nil
	}
	return &alone
}

// livesWith returns the past generations of the generation after p, which told describes.
func (p *process) livesWith(told registry.PastLife) []registry.PastLife {
	if p.past == nil {
		return []registry.PastLife{told}
	}
	return appendNewest(p.past.lives, told, registry.MaxPastLives)
}

// carry appends a copy of an event from another generation or job, which does not trigger its wake again.
func (p *process) carry(e *event) {
	kept := *e
	kept.ProcessID, kept.Sequence, kept.Semantics = p.id, uint64(len(p.events))+1, registry.EventSemantics{}
	p.append(&kept)
}

// inLife returns the given generation of a process, or nil if it is not retained.
func (s *state) inLife(id string, life uint64) *process {
	p, _ := s.processes.Get(id)
	for p != nil && p.life != life {
		p = p.earlier()
	}
	return p
}

// NextLife is the leader's plan for the next generation of one process.
type NextLife struct {
	ProcessID string `codec:"1,omitempty"`
	// Revision is the revision of the record that the leader read.
	Revision uint64 `codec:"2,omitempty"`
	// Kept has the events to carry over, as an [EventSet].
	Kept []byte `codec:"3,omitempty"`
	// Restart also discards the external reference.
	Restart bool `codec:"4,omitempty"`
	// Discards means that the operator chose to drop recorded steps, so the next generation starts
	// a new epoch. Restart implies it.
	Discards bool `codec:"5,omitempty,format=3"`
	// NeedsParent means that the plan holds only while the parent of an attached child is unfinished.
	// Otherwise the child would run below a parent that does not stop it any more.
	NeedsParent bool `codec:"6,omitempty,format=3"`
	// Serial is the serial key for a process that has none, because its schedule forbids overlap.
	Serial *registry.SerialKey `codec:"7,omitempty,format=3"`
	// IntactTrace becomes [registry.PastLife.IntactTrace].
	IntactTrace uint64 `codec:"8,omitempty,format=4"`
	// IfDeadlock finishes the generation at once if its serial key closes a cycle.
	IfDeadlock *Ending `codec:"9,omitempty,format=4"`
	// RerunsOnce lets the at-most-once steps that have no outcome run again.
	RerunsOnce bool `codec:"10,omitempty,format=4"`
	// Warning is the first warning of the generation.
	Warning string `codec:"11,omitempty,format=4"`
	// DropsSince, unless 0, is the revision since which the process has spawned children to undo results
	// that it keeps.
	DropsSince uint64 `codec:"12,omitempty,format=4"`
	// WorkflowStartedMs becomes [registry.PastLife.WorkflowStartedMs].
	WorkflowStartedMs uint64 `codec:"13,omitempty,format=6"`
	// UndoOnly becomes [registry.PastLife.UndoOnly].
	UndoOnly bool `codec:"14,omitempty,format=8"`
}

// UndoOnlyFormat is the first format that stores [NextLife.UndoOnly].
const UndoOnlyFormat uint32 = 8

// Keep marks the event with the given sequence number to be carried over.
func (n *NextLife) Keep(sequence uint64) { (*EventSet)(&n.Kept).Add(sequence) }

// EventSet is a bitmap of sequence numbers. The lowest bit of the first byte is event 1.
type EventSet []byte

// Add adds a sequence number.
func (set *EventSet) Add(sequence uint64) {
	for uint64(len(*set))*8 < sequence {
		*set = append(*set, 0)
	}
	(*set)[(sequence-1)/8] |= 1 << ((sequence - 1) % 8)
}

func (set EventSet) has(sequence uint64) bool {
	return sequence <= uint64(len(set))*8 && set[(sequence-1)/8]&(1<<((sequence-1)%8)) != 0
}

// ContinueProcesses starts the given generations in order. Its result is the last one.
type ContinueProcesses struct {
	Lives  []NextLife      `codec:"1,omitempty"`
	By     registry.Author `codec:"2,omitempty"`
	Reason string          `codec:"3,omitempty"`
	// Refusal is set if the leader rejected the request. Lives then lists the records on which that
	// decision was based, and no generation is started.
	Refusal *registry.Error `codec:"4,omitempty"`
}

func (*ContinueProcesses) Kind() Kind { return KindContinueProcesses }

func (c *ContinueProcesses) processes() (ids []string) {
	for _, next := range c.Lives {
		ids = append(ids, next.ProcessID)
	}
	return ids
}

// check rejects a Refusal with a code that no leader produces.
func (c *ContinueProcesses) check() error {
	if c.Refusal == nil || slices.Contains([]registry.Code{registry.CodeNotFound, registry.CodeInvalidArgument, registry.CodeBusy, registry.CodeAlreadyExists}, c.Refusal.Code) {
		return nil
	}
	return fmt.Errorf("a new generation cannot be rejected as %v before the log", c.Refusal.Code)
}

func (c *ContinueProcesses) apply(s *state, _ Command) (result Result) {
	switch {
	case c.Refusal != nil && c.refusalHolds(s):
		return Result{Refusal: new(*c.Refusal)}
	case c.Refusal != nil || !s.mayBegin(c.Lives):
		return Result{LifeMismatch: true}
	}
	for _, next := range c.Lives {
		result.Process = s.beginLife(next, registry.PastLife{By: c.By, Reason: c.Reason})
	}
	return result
}

// refusalHolds reports whether the leader's reason for rejecting the request is still true. Leases
// and the holders of keys change without a new revision of the listed records.
func (c *ContinueProcesses) refusalHolds(s *state) bool {
	if slices.ContainsFunc(c.Lives, s.outdated) {
		return false
	}
	some := func(condition func(*process) bool) bool {
		return slices.ContainsFunc(c.Lives, func(next NextLife) bool { p, ok := s.processes.Get(next.ProcessID); return ok && condition(p) })
	}
	switch c.Refusal.Code {
	case registry.CodeBusy:
		return some(s.stillActive) || some(func(p *process) bool { return s.repairBlocker(p) != nil })
	case registry.CodeAlreadyExists:
		return some(func(p *process) bool { return s.uniqueRival(p) != nil })
	}
	return true
}

// outdated reports whether the record has changed since the leader read it.
func (s *state) outdated(next NextLife) bool {
	if p, ok := s.processes.Get(next.ProcessID); ok {
		return p.revision != next.Revision
	}
	return next.Revision != 0
}

// stillActive reports whether some work of a finished process may still be running.
func (s *state) stillActive(p *process) bool { return p.leased() || s.cancelsChildren(p) }

// mayBegin reports whether every process is listed once, is still as the leader saw it, can have
// its unique key, has not been retried since, and is in no conflict with a failure handler.
func (s *state) mayBegin(lives []NextLife) bool {
	named, taken := make(map[string]bool, len(lives)), make(map[keyName]bool)
	for _, next := range lives {
		p, ok := s.processes.Get(next.ProcessID)
		if !ok || s.outdated(next) || !p.ended() || p.succeeded() || s.stillActive(p) || named[p.id] || s.uniqueRival(p) != nil {
			return false
		}
		if s.hasRetryRival(p) || s.repairBlocker(p) != nil || s.handlesStaleFailure(p) {
			return false
		}
		if next.NeedsParent && p.attached() {
			if parent := s.linkedParent(p); parent == nil || parent.ended() {
				return false
			}
		}
		named[p.id] = true
		if p.keyed.staysUnique() {
			if taken[p.mergeName()] {
				return false
			}
			taken[p.mergeName()] = true
		}
	}
	return true
}

// beginLife replaces a process with its next generation. It keeps the fencing token and drops the
// lease, so every old fence is stale. What is left of a delay carries over. told records who
// requested it and why.
func (s *state) beginLife(next NextLife, told registry.PastLife) *process {
	old, _ := s.processes.Get(next.ProcessID)
	if next.RerunsOnce {
		s.dropPermits(old.id) // none is running, because the process has no live lease
	}
	p := &process{
		registrationHash: old.registrationHash, createdAtMs: s.ClockMs, updatedAtMs: s.ClockMs, life: s.Revision + 1, beganMs: s.LeaseTimeMs,
		fencing: old.fencing, dueMs: old.dueMs, requiresHints: old.requiresHints && (!next.Restart || old.inbox != nil || s.lines.permits.counts[old.id] > 0), ranOnce: old.ranOnce,
	}
	if ms := old.runs().NotBeforeMs; ms > 0 {
		p.setNotBefore(ms)
	}
	registration := old.Registration()
	registration.EventTypes = rules.DeclaredEventTypes(registration.EventTypes)
	registration.Serial = cmp.Or(registration.Serial, next.Serial)
	if old.derivesKeys() && (next.Discards || next.Restart) {
		registration.Parent = new(*old.parent)
		registration.Parent.KeyEpoch = p.life
	}
	s.register(p, registration, old.ancestorKey())
	s.markLock(p, old.lock)
	p.setRootLife(old.rootLife)
	p.setBudgets(old.budgets)
	p.setInbox(old.inbox.afterProgress())
	s.inheritLineage(old, p)
	if next.DropsSince != 0 {
		s.dropCompensations(old, next.DropsSince)
	}
	if usage := old.runs().Usage; usage != nil || old.failureOf() != nil {
		runs := p.runs()
		runs.Usage, runs.FailureOf = usage, old.failureOf()
		p.setRuns(runs)
	}
	s.enqueue(p)
	if !next.Restart {
		p.externalRef = old.externalRef
	}
	for _, e := range old.events {
		if EventSet(next.Kept).has(e.Sequence) {
			p.carry(e)
		}
	}

	end := old.terminal.Semantics.Terminal
	told.Life, told.State, told.Code, told.EndedAtMs = old.life, end.State, end.AwaitOutput.Code, old.terminal.OccurredAtMs
	told.Message = strings.Clone(rules.CutText(end.AwaitOutput.Message, registry.MaxPastLeaseMessageBytes))
	told.ContinuedAtMs, told.KeptEvents = s.ClockMs, uint64(len(p.events))
	told.IntactTrace = next.IntactTrace
	told.WorkflowStartedMs = next.WorkflowStartedMs
	told.UndoOnly = next.UndoOnly
	if s.Format >= 3 {
		told.Epoch = old.epoch()
		if next.Discards || next.Restart {
			told.Epoch = p.life
		}
	}
	s.archive.retain(old.earlier())
	p.past = &past{lives: old.livesWith(told), firstLife: old.firstLife(), last: old.withoutEarlier()}
	if s.Format >= rules.VersionFormat && !next.Restart {
		p.inheritVersion(old)
	}

	p.bytes += p.memory()
	if next.Warning != "" {
		s.applyEffect(p, &StepEffect{Warning: next.Warning})
	}
	p.revision = s.changed(p, registry.ChangeRegistered, 0)
	s.put(old, p)
	s.streams.beginLife(next)
	return s.endIfDeadlocked(p, next.IfDeadlock)
}

// Life is the current generation of a process, as input to the leader's decisions. It remains valid
// outside [Machine.Read].
type Life struct {
	registry.ProcessRecord
	// Origin is the generation with which it was registered, or last continued by an operator.
	Origin uint64
	// First is the revision of the first registration. Leased is true if there is a live lease.
	First  uint64
	Leased bool
	// EarlierRevision and EarlierFencing are the last revision and fencing token of the previous
	// generation, or 0.
	EarlierRevision, EarlierFencing uint64
	// Stopping is true while some of its children are being canceled.
	Stopping bool
	// UniqueRival is the ID of the process that has taken its unique key since it finished, or "".
	UniqueRival string
	// RanOnce is true if an at-most-once step has started in it or in a descendant.
	RanOnce bool
	// UnsettledOnce is the path of an at-most-once step that has started and has no outcome, or "".
	UnsettledOnce string
	// Round counts how often it has continued as new, and ParentRound how often its parent had when it was
	// spawned. A copy begins in the round of its source.
	Round, ParentRound uint64
	// ReplacedBy is the child that has started in its place, or its parent if that has kept the results
	// which it would undo, or "".
	ReplacedBy string
	// HandlesStaleFailure is true for a failure job whose failed job is gone or has been repaired.
	HandlesStaleFailure bool
	// IsJob is false for a process that the job API has not made.
	IsJob  bool
	events []*event
}

// Life returns the current generation of a process, or nil if the process is unknown.
func (v View) Life(id string) *Life {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return nil
	}
	life := &Life{Origin: p.origin(), First: p.firstLife(), Leased: p.leased(), Stopping: v.state.cancelsChildren(p), RanOnce: p.ranOnce, events: p.events}
	lineage := p.lineage.value()
	life.Round, life.ParentRound, life.ReplacedBy, life.IsJob = lineage.Round, lineage.ParentRound, lineage.ReplacedBy, p.isJob()
	v.state.lines.permits.scan(id, "", func(w *permit) bool {
		if w.Once && w.started() {
			life.UnsettledOnce = w.Path
		}
		return life.UnsettledOnce == ""
	})
	if earlier := p.earlier(); earlier != nil {
		life.EarlierRevision, life.EarlierFencing = earlier.revision, earlier.fencing
	}
	if rival := v.state.uniqueRival(p); rival != nil {
		life.UniqueRival = rival.id
	}
	life.HandlesStaleFailure = v.state.handlesStaleFailure(p)
	p.read(&life.ProcessRecord)
	return life
}

// NewestChild scans a bounded number of the processes that a parent has caused, after the given ID.
// It returns the one that was registered last, among those and newest, and where to resume.
func (v View) NewestChild(parentID string, newest *Life, after string) (_ *Life, last string, more bool) {
	var found *process
	examined := 0
	v.state.trees.caused.Ascend(causeKey{parentID, after + "\x00"}, func(key causeKey) bool {
		if more = key.causeID == parentID && examined == registry.MaxPageExamined; more || key.causeID != parentID {
			return false
		}
		if p, _ := v.state.processes.Get(key.id); !p.retryCopy() && (found == nil || p.firstLife() > found.firstLife()) {
			found = p
		}
		last, examined = key.id, examined+1
		return true
	})
	if found != nil && (newest == nil || found.firstLife() > newest.First) {
		newest = v.Life(found.id)
	}
	return newest, last, more
}

// ScanSpawned scans a bounded number of the processes that a parent has caused, after the given ID. It
// calls visit for those that the parent has spawned, and returns where to resume.
func (v View) ScanSpawned(parent *Life, after string, visit func(name, id string)) (last string, more bool) {
	examined := 0
	v.state.trees.caused.Ascend(causeKey{parent.ID, after + "\x00"}, func(key causeKey) bool {
		more = key.causeID == parent.ID && examined == registry.MaxPageExamined
		if more || key.causeID != parent.ID {
			return false
		}
		if p, _ := v.state.processes.Get(key.id); p.parent != nil && p.firstLife() > parent.First {
			visit(p.parent.Name, p.id)
		}
		last, examined = key.id, examined+1
		return true
	})
	return last, more
}

// Events iterates over the whole event log, which must not be modified.
func (l *Life) Events() iter.Seq[*registry.ProcessEvent] {
	return func(yield func(*registry.ProcessEvent) bool) {
		for _, e := range l.events {
			if !yield(&e.ProcessEvent) {
				return
			}
		}
	}
}

// EarlierEvents returns a page of the previous generation's event log. See spec A15.
func (v View) EarlierEvents(id string, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	start := func(p *process) eventPlace {
		if p.earlier() == nil {
			return eventPlace{}
		}
		return eventPlace{life: p.earlier().life, end: registry.MaxEventSequence}
	}
	return v.eventPage(id, request, listEvents, start, (*process).eventBehind)
}
