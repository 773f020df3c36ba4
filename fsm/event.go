package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// event is one stored event. Its process and its sequence are told by its place.
type event struct {
	registry.ProcessEvent `codec:"1"`
	// PayloadHash tells a replay from another event with the same key. OutputHash tells a
	// repeated CompleteProcess from another one: it leaves out the time in the evidence.
	PayloadHash [32]byte `codec:"2"`
	OutputHash  []byte   `codec:"3,omitempty"`
}

// AppendEvent is AppendEvent of spec 5.12. The leader has checked the event by its type. It
// sets Refusal, or Terminal and Wake if the type declares them, or none of the three.
type AppendEvent struct {
	ProcessID   string           `codec:"1,omitempty"`
	EventType   string           `codec:"2,omitempty"`
	Payload     registry.JSON    `codec:"3,omitempty"`
	PayloadHash [32]byte         `codec:"4"`
	Replay      *registry.Replay `codec:"5,omitempty"`
	// TerminalType tells that the declared type ends the process, whether or
	// not the leader refused the event.
	TerminalType bool                    `codec:"6,omitempty"`
	Terminal     *registry.EventTerminal `codec:"7,omitempty"`
	OutputHash   []byte                  `codec:"8,omitempty"`
	Wake         *rules.MaterialisedWake `codec:"9,omitempty"`
	Refusal      *registry.Error         `codec:"10,omitempty"`
	// End, in a request to cancel, ends the process if nobody runs it.
	End *Ending `codec:"11,omitempty"`
	// Effect applies only if the event is stored: not for a repeated or rejected append.
	Effect *StepEffect `codec:"12,omitempty,format=3"`
}

// CompleteProcess is CompleteProcess of spec 5.17: the terminal event of an
// output.
type CompleteProcess struct {
	ProcessID string `codec:"1,omitempty"`
	Ending
}

// Ending is the terminal event of an output, as the leader prepared it.
type Ending struct {
	EventType   string                 `codec:"2,omitempty"`
	Payload     registry.JSON          `codec:"3,omitempty"`
	PayloadHash [32]byte               `codec:"4"`
	ReplayKey   string                 `codec:"5,omitempty"`
	Terminal    registry.EventTerminal `codec:"7"`
	OutputHash  []byte                 `codec:"8,omitempty"`
}

// AckWake is AckWake of spec 5.24.
type AckWake struct {
	ProcessID string `codec:"1,omitempty"`
	Sequence  uint64 `codec:"2,omitempty"`
}

func (*AppendEvent) Kind() Kind     { return KindAppendEvent }
func (*CompleteProcess) Kind() Kind { return KindCompleteProcess }
func (*AckWake) Kind() Kind         { return KindAckWake }

func (c *CompleteProcess) processes() []string { return []string{c.ProcessID} }
func (c *AckWake) processes() []string         { return []string{c.ProcessID} }

// check refuses a Refusal that no leader makes: textOf needs the fields that belong to
// these codes.
func (c *AppendEvent) check() error {
	if c.Refusal == nil {
		return nil
	}
	switch c.Refusal.Code {
	case registry.CodeUndeclaredEvent, registry.CodeMissingReplayKey, registry.CodePayloadRejected, registry.CodeInvalidArgument:
		return nil
	case registry.CodeTooLarge:
		if c.Refusal.Fields.Limit != nil && c.Refusal.Fields.Value != nil {
			return nil
		}
	}
	return fmt.Errorf("an event cannot be refused as %v before the log", c.Refusal.Code)
}

// apply follows the contract's order: NotFound, the life that the leader decided
// against, Fenced, then spec 5.12 from its replay step. The leader's own refusal
// stands where the steps stand that it looked at.
func (c *AppendEvent) apply(s *state, command Command) Result {
	begin := s.Revision
	result := c.append(s, command)
	if c.End != nil && result.Event != nil {
		result.Process = s.endIdle(c.ProcessID, c.End, begin)
	}
	return result
}

// outdated tells that the event's type was declared since the leader refused it.
func (c *AppendEvent) outdated(p *process) bool {
	return c.Refusal != nil && c.Refusal.Code == registry.CodeUndeclaredEvent && p != nil &&
		slices.ContainsFunc(p.common.EventTypes, func(t registry.ProcessEventType) bool { return t.Name == c.EventType })
}

func (c *AppendEvent) append(s *state, command Command) Result {
	p, ok := s.processes.Get(c.ProcessID)
	if !checkLife(command, p) || c.outdated(p) {
		return Result{LifeMismatch: true}
	}
	if !ok {
		return unknownProcess(c.ProcessID)
	}
	if refusal := checkFence(command, p, c.TerminalType); refusal != nil {
		return Result{Refusal: refusal}
	}
	if c.Replay != nil {
		if result, found := s.replayEvent(p, c.Replay.Key, c.PayloadHash); found {
			return result
		}
	}
	if c.Refusal != nil {
		refusal := *c.Refusal
		refusal.Fields.ProcessID = c.ProcessID
		return Result{Refusal: &refusal}
	}
	if (c.Terminal != nil || c.End != nil) && p.ended() {
		return Result{Refusal: alreadyTerminal(p)}
	}
	if count := len(p.events); count >= registry.MaxEventsPerProcess && !endsProcess(c.EventType) {
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxEventsPerProcess, uint64(count)+1, registry.Fields{ProcessID: c.ProcessID, Field: "events"})}
	}
	e := &event{
		ProcessEvent: registry.ProcessEvent{EventType: c.EventType, Payload: c.Payload, Semantics: registry.EventSemantics{Terminal: c.Terminal}},
		PayloadHash:  c.PayloadHash, OutputHash: c.OutputHash,
	}
	if c.Replay != nil {
		e.ReplayKey = c.Replay.Key
	}
	return s.storeEvent(p, e, c.Wake, c.Effect)
}

// apply is an append of the output's terminal event, but that completing again
// with an output that differs only in its evidence time is no conflict. A20.
func (c *CompleteProcess) apply(s *state, command Command) Result {
	p, ok := s.processes.Get(c.ProcessID)
	if !ok {
		return unknownProcess(c.ProcessID)
	}
	if refusal := checkFence(command, p, true); refusal != nil {
		return Result{Refusal: refusal}
	}
	if p.terminal != nil && bytes.Equal(p.terminal.OutputHash, c.OutputHash) {
		return Result{Process: p}
	}
	if result, found := s.replayEvent(p, c.ReplayKey, c.PayloadHash); found {
		return result
	}
	if p.ended() {
		return Result{Refusal: alreadyTerminal(p)}
	}
	return s.storeEvent(p, c.event(), nil, nil)
}

func (e *Ending) event() *event {
	terminal := e.Terminal // a copy, or the event would keep the whole command
	return &event{
		ProcessEvent: registry.ProcessEvent{
			EventType: e.EventType, Payload: e.Payload, ReplayKey: e.ReplayKey, Semantics: registry.EventSemantics{Terminal: &terminal},
		},
		PayloadHash: e.PayloadHash, OutputHash: e.OutputHash,
	}
}

// endIdle ends a process that nobody runs, and returns it. begin is the
// revision before the command, which makes no more than one.
func (s *state) endIdle(id string, end *Ending, begin uint64) *process {
	p, _ := s.processes.Get(id)
	if p.ended() || !p.idle() {
		return p
	}
	s.Revision = begin
	return s.endByStore(p, end).Process
}

// endByStore stores an ending that no owner wrote. It never fails: if an event has
// its replay key, it goes without.
func (s *state) endByStore(p *process, end *Ending) Result {
	e := end.event()
	if p.withKey(e.ReplayKey) != nil {
		e.ReplayKey = ""
	}
	return s.storeEvent(p, e, nil, nil)
}

// endsProcess tells the four core event types that every process may reach
// however many events it has: it must always be possible to end one.
func endsProcess(eventType string) bool {
	switch eventType {
	case registry.EventCompleted, registry.EventFailed, registry.EventCancelled, registry.EventAbandoned:
		return true
	}
	return false
}

// replayEvent answers an append whose replay key is taken. An event of the
// same type and payload is the answer; it also repairs the status of a process
// that it should have ended.
func (s *state) replayEvent(old *process, key string, payloadHash [32]byte) (Result, bool) {
	e := old.withKey(key)
	if e == nil {
		return Result{}, false
	}
	if e.PayloadHash != payloadHash {
		return refuse(registry.CodeReplayConflict, registry.Fields{ProcessID: old.id, ReplayKey: key}), true
	}
	if e.Semantics.Terminal != nil && !old.ended() {
		p := *old
		p.end(e)
		p.updatedAtMs = e.OccurredAtMs
		p.revision = s.changed(&p, registry.ChangeEnded, e.Sequence)
		s.put(old, &p)
		old = &p
	}
	return Result{Process: old, Event: &e.ProcessEvent}, true
}

// storeEvent appends an event to a process and applies its semantics. Nothing
// can refuse it any more.
func (s *state) storeEvent(old *process, e *event, wake *rules.MaterialisedWake, effect *StepEffect) Result {
	e.ProcessID = old.id
	e.Sequence = uint64(len(old.events)) + 1
	e.OccurredAtMs = s.ClockMs
	if wake != nil {
		stored := wake.Wake(e.ProcessID, e.Sequence)
		if wake.EventIdentity && old.past != nil { // an earlier life had the same sequence
			stored.DedupeKey += ":" + strconv.FormatUint(old.life, 10)
		}
		e.Semantics.Wake = &stored
	}
	p, kind := *old, registry.ChangeAppended
	p.append(e)
	if s.undo.active && old.index != nil {
		s.undo.note(func() { old.index.drop(e) })
	}
	if effect != nil {
		s.applyEffect(&p, effect)
	}
	if parked := p.runs().Parked; parked != nil && e.signals(parked) {
		p.wake()
	}
	if e.Semantics.Terminal != nil {
		p.end(e)
		kind = registry.ChangeEnded
	}
	p.updatedAtMs = s.ClockMs
	p.revision = s.changed(&p, kind, e.Sequence)
	s.put(old, &p)
	return Result{Process: &p, Event: &e.ProcessEvent}
}

// append adds an event behind the log and to the index.
func (p *process) append(e *event) {
	p.events = append(p.events, e)
	p.bytes += e.memory()
	if p.index != nil {
		p.index.add(e, p.wakes(e))
	} else if len(p.events) > maxUnindexed {
		p.index = p.indexEvents()
	}
}

// end ends a process by a terminal event.
func (p *process) end(e *event) {
	p.terminal, p.wait = e, nil
	p.wake()
	if p.ran != nil && len(p.ran.FailingSteps) > 0 {
		p.setStepFacts(nil, p.ran.Warnings)
	}
}

// The sequence need not exist: an ack that comes first suppresses the wake. One
// that can never exist is not kept, since nobody could tell.
func (c *AckWake) apply(s *state, _ Command) Result {
	old, ok := s.processes.Get(c.ProcessID)
	if !ok {
		return unknownProcess(c.ProcessID)
	}
	sequence := uint32(c.Sequence)
	if c.Sequence == 0 || c.Sequence > registry.MaxEventSequence || old.acked(sequence) {
		return Result{}
	}
	p := *old
	if s.undo.active && p.index != nil && p.index.wakes.Contains(sequence) {
		s.undo.note(func() { p.index.wakes.Insert(sequence) })
	}
	p.ack(sequence)
	s.changed(&p, registry.ChangeAck, c.Sequence)
	s.put(old, &p)
	return Result{}
}

// acked tells whether the wake of a sequence was consumed.
func (p *process) acked(sequence uint32) bool { return p.acks != nil && p.acks.Contains(sequence) }

// ack marks a sequence as consumed, in a set of this version's own.
func (p *process) ack(sequence uint32) {
	if p.acks == nil {
		p.acks = new(btree.Set[uint32])
	} else {
		p.acks = p.acks.Copy()
	}
	p.acks.Insert(sequence)
	if p.index != nil {
		p.index.wakes.Delete(sequence)
	}
}
