package fsm

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file replaces a running job with a new generation. The generations that follow each other in
// this way are one run of the job, which its origin identifies. See spec 15.1 and ADR 0046.

// fieldOpenChild is the field of the error for an unfinished child.
const fieldOpenChild = "open_child"

// origin returns the generation with which the job was registered, or last continued by an operator.
func (p *process) origin() uint64 {
	if p.beganAsNew() {
		return p.past.origin
	}
	return p.life
}

func (p *process) beganAsNew() bool { return p.past != nil && p.past.origin != 0 }

// continuedAsNew reports whether p is an earlier generation that never finished.
func (p *process) continuedAsNew() bool { return p.stop != nil && p.stop.ContinuedAtMs != 0 }

// succeeds reports whether p is the given generation, or has followed it by continuing as new.
func (p *process) succeeds(life uint64) bool { return p.origin() <= life && life <= p.life }

// latestOf returns the latest retained generation that succeeds the given one, or nil.
func (s *state) latestOf(id string, life uint64) *process {
	p, _ := s.processes.Get(id)
	for p != nil && !p.succeeds(life) {
		p = p.earlier()
	}
	return p
}

// stopRequested reports whether an unfinished process is to be canceled or abandoned.
func (p *process) stopRequested() bool {
	_, requests := p.ofType(registry.EventCancelRequested, 0)
	return requests > 0 || p.cancellation() != nil || p.abandonRequest != nil
}

func refuseStopping(p *process) *registry.Error {
	return refuse(registry.CodeBusy, registry.Fields{ProcessID: p.id, Field: rules.FieldStopping}).Refusal
}

// ContinueAsNew is the command for spec 15.1.
type ContinueAsNew struct {
	ProcessID string        `codec:"1,omitempty"`
	Input     registry.JSON `codec:"2,omitempty"`
	// Large has the receipt of the value for which Input is a placeholder.
	Large  *registry.LargeValue `codec:"3,omitempty"`
	Unread *UnreadSignals       `codec:"4,omitempty"`
}

func (*ContinueAsNew) Kind() Kind            { return KindContinueAsNew }
func (c *ContinueAsNew) processes() []string { return []string{c.ProcessID} }

func (c *ContinueAsNew) apply(s *state, command Command) Result {
	old, ok := s.processes.Get(c.ProcessID)
	if !ok {
		return unknownProcess(c.ProcessID)
	}
	if fence := command.Fence; fence != nil && old.beganAsNew() && old.earlier().fencing == fence.FencingToken {
		return Result{} // a repeat
	}
	if refusal := c.refusal(s, old, command); refusal != nil {
		return Result{Refusal: refusal}
	}
	large, refusal := s.values.adopt(old.id, c.Large)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	old = s.closeGeneration(old)
	p := c.nextGeneration(s, old, large)
	s.carrySignals(old, p, c.Unread)
	s.linkPast(old, p)
	p.bytes += p.memory()
	p.revision = s.changed(p, registry.ChangeRegistered, 0)
	s.put(old, p)
	if s.archive.ID != "" {
		s.appendFinish(newFinish(p.earlier()))
	}
	s.values.releaseUnused(p, s.ClockMs)
	return Result{}
}

func (c *ContinueAsNew) refusal(s *state, p *process, command Command) *registry.Error {
	if refusal := cmp.Or(checkFence(command, p, true), s.checkHolder(command, p)); refusal != nil {
		return refusal
	}
	switch {
	case p.ended():
		return alreadyTerminal(p)
	case p.stopRequested():
		return refuseStopping(p)
	}
	for stage := range stageFinished {
		if child := s.firstChild(p.firstLife(), stage); child != nil {
			return refuse(registry.CodeInvalidArgument, registry.Fields{ProcessID: p.id, Field: fieldOpenChild, Detail: child.id}).Refusal
		}
	}
	return nil
}

// closeGeneration releases what belongs to the current generation alone, and returns its last version.
func (s *state) closeGeneration(p *process) *process {
	s.streams.passTail(p)
	s.streams.beginAsNew(p.id)
	s.reliances.forgetCause(p.id)
	s.dropPermits(p.id) // the next generation uses the same paths
	p, _ = s.processes.Get(p.id)
	if p.lease != nil {
		s.giveBack(p)
	}
	p, _ = s.processes.Get(p.id)
	return p
}

// nextGeneration returns the next generation, without its events and its past. The overall timeout
// keeps running.
func (c *ContinueAsNew) nextGeneration(s *state, old *process, large *registry.LargeValue) *process {
	p := &process{
		registrationHash: old.registrationHash, createdAtMs: s.ClockMs, updatedAtMs: s.ClockMs, life: s.Revision + 1,
		beganMs: old.beganMs, outOfTime: old.outOfTime, fencing: old.fencing, requiresHints: old.requiresHints, externalRef: old.externalRef,
		ranOnce: old.ranOnce,
	}
	registration := old.Registration()
	registration.EventTypes = rules.DeclaredEventTypes(registration.EventTypes)
	registration.Input = registry.ProcessInput{Kind: registry.InputExternal, Metadata: c.Input}
	registration.LargeInput = large
	if old.derivesKeys() {
		registration.Parent = new(*old.parent)
		registration.Parent.KeyEpoch++
	}
	s.register(p, registration, old.ancestorKey())
	s.markLock(p, old.lock)
	p.setRootLife(old.rootLife)
	p.setBudgets(old.budgets)
	lineage := old.lineage.value()
	lineage.Round++
	p.setLineage(lineage)
	p.setInbox(old.inbox)
	if old.hasReadSubmitted(c.Unread) {
		p.setInbox(old.inbox.afterProgress())
	}
	// A warning from the end of a generation, as about its next input, would otherwise never be seen.
	warnings := slices.Compact(slices.Clone(old.runs().Warnings))
	p.setRuns(registry.ProcessRuns{HandlerVersion: old.handlerVersion(), Usage: old.runs().Usage, Warnings: warnings, FailureOf: old.failureOf()})
	return p
}

// linkPast makes old the previous generation of p.
func (s *state) linkPast(old, p *process) {
	closed := old.withoutEarlier()
	closed.stop = &stopping{ContinuedAtMs: max(1, s.ClockMs)}
	// Counting, unlike the number of the generation, gives the same keys again after a restore from a
	// backup. Each generation takes a revision, so no later registration or restart gets the same epoch.
	told := registry.PastLife{
		Life: old.life, State: registry.StateRunning, AsNew: true, EndedAtMs: s.ClockMs, ContinuedAtMs: s.ClockMs,
		KeptEvents: uint64(len(p.events)), Epoch: old.epoch() + 1,
	}
	p.past = &past{lives: old.livesWith(told), firstLife: old.firstLife(), origin: old.origin(), last: closed}
	s.archive.retain(old.earlier())
}

// carrySignals copies the unread signals, and remembers the request IDs of the others. Those of answers
// keep a late answer to a closed question from being acknowledged.
func (s *state) carrySignals(old, p *process, unread *UnreadSignals) {
	for e := range old.signalsAndAnswers() {
		if isSignal(e.EventType, e.ReplayKey) && unread.has(old, e) {
			p.carry(e)
		} else if e.ReplayKey != "" {
			s.signalIDs.add(signalID(old, e.ReplayKey), e.PayloadHash, old, registry.MaxSignalIDs)
		}
	}
}

// signalID is the key of a row in state.signalIDs.
func signalID(p *process, replayKey string) string {
	return strconv.FormatUint(p.firstLife(), 10) + " " + replayKey
}

// repeatedSignal returns the error for a signal whose replay key an earlier generation has had, or nil.
// A repeat is an error too, because there is no event to return.
func (s *state) repeatedSignal(p *process, replayKey string, payloadHash [32]byte) *registry.Error {
	if p.past == nil {
		return nil
	}
	row, found := s.signalIDs.byID.Get(signalID(p, replayKey))
	if !found {
		return nil
	}
	fields := registry.Fields{ProcessID: p.id, ReplayKey: replayKey}
	if row.Hash != payloadHash {
		return refuse(registry.CodeReplayConflict, fields).Refusal
	}
	return refuse(registry.CodeAlreadyExists, fields).Refusal
}

// outgrew reports whether a child, or another job that p has caused, belongs to a generation of p that is no longer retained.
func (p *process) outgrew(child *process) bool {
	return p.beganAsNew() && child.origin() < p.earlier().life
}
