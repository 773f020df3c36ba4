package fsm

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The next life of a process that has ended. The leader chooses the processes and the events that
// they keep, see package decide. Spec A32, ADR 0029.

// past is the part of a process that comes from its earlier lives.
type past struct {
	lives     []registry.PastLife
	firstLife uint64
	// last is the life before the present one, as it was left. Its own last is nil.
	last *process
}

// firstLife is the revision at which the process was registered.
func (p *process) firstLife() uint64 {
	if p.past == nil {
		return p.life
	}
	return p.past.firstLife
}

// epoch is the life from which the idempotency keys of the job's steps are derived.
func (p *process) epoch() uint64 {
	if p.past == nil {
		return p.life
	}
	return rules.Epoch(p.life, p.past.lives)
}

// earlier returns the life before this one, nil if none is kept.
func (p *process) earlier() *process {
	if p.past == nil {
		return nil
	}
	return p.past.last
}

// inLife returns a process as it is or was in a life, nil if that life is not kept.
func (s *state) inLife(id string, life uint64) *process {
	p, _ := s.processes.Get(id)
	for p != nil && p.life != life {
		p = p.earlier()
	}
	return p
}

// NextLife is the leader's decision about one process.
type NextLife struct {
	ProcessID string `codec:"1,omitempty"`
	// Revision is that of the record which the leader read.
	Revision uint64 `codec:"2,omitempty"`
	// Kept has a bit for each event, the lowest bit of the first byte for the first one.
	Kept []byte `codec:"3,omitempty"`
	// Restart forgets the external ref too.
	Restart bool `codec:"4,omitempty"`
	// Discards reports that the operator chose to drop recorded steps, so the next life starts a
	// new epoch. Restart implies it.
	Discards bool `codec:"5,omitempty,format=3"`
}

// Keep adds the event of a sequence to the kept ones.
func (n *NextLife) Keep(sequence uint64) {
	for uint64(len(n.Kept))*8 < sequence {
		n.Kept = append(n.Kept, 0)
	}
	n.Kept[(sequence-1)/8] |= 1 << ((sequence - 1) % 8)
}

func (n *NextLife) keeps(sequence uint64) bool {
	return sequence <= uint64(len(n.Kept))*8 && n.Kept[(sequence-1)/8]&(1<<((sequence-1)%8)) != 0
}

// ContinueProcesses begins next lives in their order, and answers with the last one.
type ContinueProcesses struct {
	Lives  []NextLife      `codec:"1,omitempty"`
	By     registry.Author `codec:"2,omitempty"`
	Reason string          `codec:"3,omitempty"`
	// Refusal is the leader's. Lives then names the records that it rests on, and nothing begins.
	Refusal *registry.Error `codec:"4,omitempty"`
}

func (*ContinueProcesses) Kind() Kind { return KindContinueProcesses }

func (c *ContinueProcesses) processes() (ids []string) {
	for _, next := range c.Lives {
		ids = append(ids, next.ProcessID)
	}
	return ids
}

// check refuses a Refusal that no leader makes.
func (c *ContinueProcesses) check() error {
	if c.Refusal == nil || slices.Contains([]registry.Code{registry.CodeNotFound, registry.CodeInvalidArgument, registry.CodeBusy}, c.Refusal.Code) {
		return nil
	}
	return fmt.Errorf("a next life cannot be refused as %v before the log", c.Refusal.Code)
}

func (c *ContinueProcesses) apply(s *state, _ Command) (result Result) {
	leased := func(next NextLife) bool { p, ok := s.processes.Get(next.ProcessID); return ok && p.leased() }
	switch {
	case c.Refusal != nil && !slices.ContainsFunc(c.Lives, s.outdated) && (c.Refusal.Code != registry.CodeBusy || slices.ContainsFunc(c.Lives, leased)):
		return Result{Refusal: new(*c.Refusal)}
	case c.Refusal != nil || !s.mayBegin(c.Lives):
		return Result{LifeMismatch: true}
	}
	for _, next := range c.Lives {
		result.Process = s.beginLife(next, registry.PastLife{By: c.By, Reason: c.Reason})
	}
	return result
}

// outdated tells that the record has changed since the leader read it.
func (s *state) outdated(next NextLife) bool {
	if p, ok := s.processes.Get(next.ProcessID); ok {
		return p.revision != next.Revision
	}
	return next.Revision != 0
}

// mayBegin tells whether all the processes are as the leader saw them, and each is named once.
func (s *state) mayBegin(lives []NextLife) bool {
	named := make(map[string]bool, len(lives))
	for _, next := range lives {
		p, ok := s.processes.Get(next.ProcessID)
		if !ok || s.outdated(next) || !p.ended() || p.succeeded() || p.leased() || named[p.id] {
			return false
		}
		named[p.id] = true
	}
	return true
}

// beginLife replaces a process by its next life. The fencing token stays and the lease goes, so
// every old fence is stale. told has who does it, and why.
func (s *state) beginLife(next NextLife, told registry.PastLife) *process {
	old, _ := s.processes.Get(next.ProcessID)
	p := &process{
		registrationHash: old.registrationHash, createdAtMs: s.ClockMs, updatedAtMs: s.ClockMs, life: s.Revision + 1, beganMs: s.LeaseTimeMs,
		fencing: old.fencing,
	}
	registration := old.Registration()
	registration.EventTypes = rules.DeclaredEventTypes(registration.EventTypes)
	if s.register(p, registration); !next.Restart {
		p.externalRef = old.externalRef
	}
	for _, e := range old.events {
		if next.keeps(e.Sequence) {
			kept := *e
			// Without its semantics it wakes nobody a second time.
			kept.Sequence, kept.Semantics = uint64(len(p.events))+1, registry.EventSemantics{}
			p.append(&kept)
		}
	}

	end := old.terminal.Semantics.Terminal
	told.Life, told.State, told.Code, told.EndedAtMs = old.life, end.State, end.AwaitOutput.Code, old.terminal.OccurredAtMs
	told.Message = strings.Clone(rules.CutText(end.AwaitOutput.Message, registry.MaxPastLeaseMessageBytes))
	told.ContinuedAtMs, told.KeptEvents = s.ClockMs, uint64(len(p.events))
	if s.Format >= 3 {
		if told.Epoch = old.epoch(); next.Discards || next.Restart {
			told.Epoch = p.life
		}
	}
	last := *old
	var lives []registry.PastLife
	if old.past != nil {
		lives = old.past.lives[max(0, len(old.past.lives)+1-registry.MaxPastLives):]
		last.past = &past{lives: old.past.lives, firstLife: old.past.firstLife}
		last.bytes -= old.past.last.bytes
	}
	p.past = &past{lives: append(slices.Clip(lives), told), firstLife: old.firstLife(), last: &last}

	p.bytes += p.memory()
	p.revision = s.changed(p, registry.ChangeRegistered, 0)
	s.put(old, p)
	return p
}

// Life is the present life of a process, for the leader to decide on. It may be kept.
type Life struct {
	registry.ProcessRecord
	// First is the revision of the registration, and Leased tells of a live lease.
	First  uint64
	Leased bool
	events []*event
}

// Life returns nil for an unknown process.
func (v View) Life(id string) *Life {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return nil
	}
	life := &Life{First: p.firstLife(), Leased: p.leased(), events: p.events}
	p.read(&life.ProcessRecord)
	return life
}

// Events yields the whole log, which must not be changed.
func (l *Life) Events() iter.Seq[*registry.ProcessEvent] {
	return func(yield func(*registry.ProcessEvent) bool) {
		for _, e := range l.events {
			if !yield(&e.ProcessEvent) {
				return
			}
		}
	}
}

// EarlierEvents reads one page of the log of the life before the present one. Spec A15.
func (v View) EarlierEvents(id string, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	start := func(p *process) eventPlace {
		if p.earlier() == nil {
			return eventPlace{}
		}
		return eventPlace{life: p.earlier().life, end: registry.MaxEventSequence}
	}
	return v.eventPage(id, request, listEvents, start, (*process).eventBehind)
}
