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

// event is a stored event. Its process ID and sequence number follow from its position.
type event struct {
	registry.ProcessEvent `codec:"1"`
	// PayloadHash distinguishes a replay from a different event with the same key. OutputHash does
	// the same for CompleteProcess, and ignores the timestamp in the evidence.
	PayloadHash [32]byte `codec:"2"`
	OutputHash  []byte   `codec:"3,omitempty"`
	// logShareBytes is what the log up to this event counts against a share. A sum in the process would
	// push that into a larger size class.
	logShareBytes int
}

// AppendEvent is the command for spec 5.12. The leader has validated the event against its type,
// and has set either Refusal, or whichever of Terminal and Wake the type declares.
type AppendEvent struct {
	ProcessID   string           `codec:"1,omitempty"`
	EventType   string           `codec:"2,omitempty"`
	Payload     registry.JSON    `codec:"3,omitempty"`
	PayloadHash [32]byte         `codec:"4"`
	Replay      *registry.Replay `codec:"5,omitempty"`
	// TerminalType is true if the declared type is terminal, even if the leader rejected the event.
	TerminalType bool                    `codec:"6,omitempty"`
	Terminal     *registry.EventTerminal `codec:"7,omitempty"`
	OutputHash   []byte                  `codec:"8,omitempty"`
	Wake         *rules.MaterialisedWake `codec:"9,omitempty"`
	Refusal      *registry.Error         `codec:"10,omitempty"`
	// End, in a cancellation request, finishes the process if no worker is running it.
	End *Ending `codec:"11,omitempty"`
	// Effect applies only if the event is stored: not for a repeated or rejected append.
	Effect *StepEffect `codec:"12,omitempty,format=3"`
	// Force makes End finish the process even if a worker is running it.
	Force bool `codec:"13,omitempty,format=3"`
	// Large has the receipt of the value for which Payload has a placeholder.
	Large *registry.LargeValue `codec:"14,omitempty,format=3"`
	// Obsolete, like Effect, applies only if the event is stored.
	Obsolete *ObsoleteText `codec:"15,omitempty,format=3"`
	// Moved means that the leader has put Large in place of a step's result. PayloadHash is that of the
	// payload with the result, so a repeat is recognized whether or not it is moved too.
	Moved bool `codec:"16,omitempty,format=4"`
	// By is the caller, if the event answers a question.
	By *registry.Author `codec:"17,omitempty,format=4"`
	// AnswerAs has the names that a cluster for development gives to an answer without a caller.
	AnswerAs []string `codec:"18,omitempty,format=6"`
}

// CompleteProcess is the command for spec 5.17. It appends the terminal event for an output.
type CompleteProcess struct {
	ProcessID string `codec:"1,omitempty"`
	Ending
	// Large has the receipt of the value for which the output has a placeholder.
	Large *registry.LargeValue `codec:"9,omitempty,format=3"`
	// Unread matters only for a success.
	Unread *UnreadSignals `codec:"10,omitempty,format=4"`
}

// Ending is the terminal event for an output, as prepared by the leader.
type Ending struct {
	EventType   string                 `codec:"2,omitempty"`
	Payload     registry.JSON          `codec:"3,omitempty"`
	PayloadHash [32]byte               `codec:"4"`
	ReplayKey   string                 `codec:"5,omitempty"`
	Terminal    registry.EventTerminal `codec:"7"`
	OutputHash  []byte                 `codec:"8,omitempty"`
}

// AckWake is the command for spec 5.24.
type AckWake struct {
	ProcessID string `codec:"1,omitempty"`
	Sequence  uint64 `codec:"2,omitempty"`
}

func (*AppendEvent) Kind() Kind     { return KindAppendEvent }
func (*CompleteProcess) Kind() Kind { return KindCompleteProcess }
func (*AckWake) Kind() Kind         { return KindAckWake }

func (c *CompleteProcess) processes() []string { return []string{c.ProcessID} }
func (c *AckWake) processes() []string         { return []string{c.ProcessID} }

// check rejects a Refusal that no leader produces, because textOf relies on the fields of these
// codes.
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
	return fmt.Errorf("an event cannot be rejected as %v before the log", c.Refusal.Code)
}

// apply checks in the spec's order: NotFound, the generation that the leader decided against,
// Fenced, then spec 5.12 from its replay step. The leader's own rejection takes the place of the
// steps that the leader evaluated.
func (c *AppendEvent) apply(s *state, command Command) Result {
	begin := s.Revision
	result := c.append(s, command)
	if c.End != nil && result.Event != nil {
		result.Process = s.cancel(c.ProcessID, c.End, begin, registry.Cancellation{Forced: c.Force})
	}
	return result
}

// outdated reports whether the event type has been declared since the leader rejected it.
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
		if refusal := s.repeatedSignal(p, c.Replay.Key, c.PayloadHash); refusal != nil && c.EventType == rules.EventSignal {
			return Result{Refusal: refusal}
		}
	}
	if c.Refusal != nil {
		refusal := *c.Refusal
		refusal.Fields.ProcessID = c.ProcessID
		return Result{Refusal: &refusal}
	}
	// The sender of a signal checks that its job is unfinished, but the job can finish after that.
	needsReader := s.Format >= 4 && isSignal(c.EventType, c.replayKey())
	if (c.Terminal != nil || c.End != nil || needsReader) && p.ended() {
		return Result{Refusal: alreadyTerminal(p)}
	}
	if c.Terminal != nil || c.Force {
		if refusal := s.checkHolder(command, p); refusal != nil {
			return Result{Refusal: refusal}
		}
	}
	if len(p.events) >= registry.MaxEventsPerProcess && !endsProcess(c.EventType) {
		return Result{Refusal: tooManyEvents(p)}
	}
	marks, refusal := c.marksJournal(p, command)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	child := s.readChild(p, c.Effect)
	if child != nil && (!child.ended() || child.succeeded()) {
		return refuse(registry.CodeLifeEnded, registry.Fields{ProcessID: child.id, Field: fieldFailedChild})
	}
	large, refusal := s.values.adoptAs(p.id, c.Large, c.Moved)
	if refusal != nil && c.Moved { // the upload has expired, which is not the caller's concern
		return Result{LifeMismatch: true}
	}
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	if c.Obsolete != nil && !p.ended() {
		s.streams.reset(p, c.Obsolete)
	}
	e := &event{
		ProcessEvent: registry.ProcessEvent{EventType: c.EventType, Payload: c.Payload, Large: large, By: c.By, Semantics: registry.EventSemantics{Terminal: c.Terminal}},
		PayloadHash:  c.PayloadHash, OutputHash: c.OutputHash,
	}
	e.ReplayKey = c.replayKey()
	if marks {
		marked := *p
		marked.setJournal(registry.JournalTurns, p.ran.Language)
		s.put(p, &marked)
		p = &marked
	}
	result := s.storeEvent(p, e, c.Wake, c.Effect)
	s.noteSettlement(c, command)
	if child != nil {
		s.markFailureRead(child.id)
	}
	return result
}

func (c *AppendEvent) replayKey() string {
	if c.Replay == nil {
		return ""
	}
	return c.Replay.Key
}

func tooManyEvents(p *process) *registry.Error {
	return overLimit(registry.CodeTooLarge, registry.MaxEventsPerProcess, uint64(len(p.events))+1, registry.Fields{ProcessID: p.id, Field: "events"})
}

// apply appends the output's terminal event, except that a retry whose output differs only in the
// evidence timestamp is not a conflict. See spec A20.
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
	if refusal := s.checkHolder(command, p); refusal != nil {
		return Result{Refusal: refusal}
	}
	large, refusal := s.values.adopt(p.id, c.Large)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	e := c.event()
	e.Large = large
	if s.Format >= 4 && c.Terminal.State == registry.StateCompleted {
		return s.complete(p, e, c.Unread)
	}
	return s.storeEvent(p, e, nil, nil)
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

// endIdle finishes a process if no worker is running it, and returns it. begin is the revision
// before the command, which creates at most one.
func (s *state) endIdle(id string, end *Ending, begin uint64) *process {
	p, _ := s.processes.Get(id)
	if p.ended() || !p.idle() {
		return p
	}
	s.Revision = begin
	return s.endByStore(p, end).Process
}

// endByStore appends a terminal event on the registry's own behalf. It cannot fail: if the replay
// key is taken, the event is stored without one.
func (s *state) endByStore(p *process, end *Ending) Result {
	e := end.event()
	if p.withKey(e.ReplayKey) != nil {
		e.ReplayKey = ""
	}
	return s.storeEvent(p, e, nil, nil)
}

// endsProcess reports whether eventType is one of the four core terminal types. They are exempt
// from the event limit, because it must always be possible to finish a process.
func endsProcess(eventType string) bool {
	switch eventType {
	case registry.EventCompleted, registry.EventFailed, registry.EventCancelled, registry.EventAbandoned:
		return true
	}
	return false
}

// replayEvent handles an append whose replay key is taken. If the stored event has the same type
// and payload, it returns that event, and repairs the status of a process that it should have
// finished.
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
		s.finish(&p, e)
		p.updatedAtMs = e.OccurredAtMs
		p.revision = s.changed(&p, registry.ChangeEnded, e.Sequence)
		s.put(old, &p)
		old = &p
	}
	return Result{Process: old, Event: &e.ProcessEvent}, true
}

// storeEvent appends an event to a process and applies its effects. It cannot fail.
func (s *state) storeEvent(old *process, e *event, wake *rules.MaterialisedWake, effect *StepEffect) Result {
	e.ProcessID = old.id
	e.Sequence = uint64(len(old.events)) + 1
	e.OccurredAtMs = s.ClockMs
	if wake != nil {
		stored := wake.Wake(e.ProcessID, e.Sequence)
		if wake.EventIdentity && old.past != nil { // an earlier generation had the same sequence number
			stored.DedupeKey += ":" + strconv.FormatUint(old.life, 10)
		}
		e.Semantics.Wake = &stored
	}
	if s.Format >= firstTailFormat && !old.ended() && e.passesTail() {
		s.streams.passTail(old)
	}
	p, kind := *old, registry.ChangeAppended
	p.append(e)
	p.setKeptUntil(0)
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
		s.finish(&p, e)
		kind = registry.ChangeEnded
	}
	p.updatedAtMs = s.ClockMs
	p.revision = s.changed(&p, kind, e.Sequence)
	s.put(old, &p)
	return Result{Process: &p, Event: &e.ProcessEvent}
}

// append adds an event to the log and the index.
func (p *process) append(e *event) {
	e.logShareBytes = p.logShareBytes() + eventShareBytes + len(e.Payload)
	p.events = append(p.events, e)
	p.bytes += e.memory()
	p.largeEvents = p.largeEvents || e.Large != nil
	p.asked = p.asked || rules.MayAsk(&e.ProcessEvent)
	if p.index != nil {
		p.index.add(e, p.wakes(e))
	} else if len(p.events) > maxUnindexed {
		p.index = p.indexEvents()
	}
}

// finish applies a terminal event. Before format 3, no finished process has a delay.
func (s *state) finish(p *process, e *event) {
	if s.Format < 3 {
		p.wake()
	}
	if _, isParent := s.trees.descendants[p.firstLife()]; isParent {
		p.stop = &stopping{EndRevision: s.Revision + 1}
	}
	p.end(e)
	if state := p.status().State; p.common.OnFailure != "" && (state == registry.StateFailed || state == registry.StateAbandoned) {
		p.setHandler(registry.FailureHandler{Due: true})
	}
}

// end finishes a process with a terminal event. An unsuccessful one retains its delay, which keeps
// elapsing, so that a repair does not run it early. A backoff or a suspension is cleared, because
// it belongs to the attempts of this generation. See spec A32.
func (p *process) end(e *event) {
	p.terminal, p.wait = e, nil
	if runs := p.runs(); p.succeeded() || runs.LastFailure != nil || runs.Parked != nil {
		p.wake()
	}
	p.setLateCall(nil)
	if p.ran != nil && len(p.ran.FailingSteps) > 0 {
		p.setStepFacts(nil, p.ran.Warnings)
	}
}

// apply accepts a sequence number that does not exist yet, and then suppresses its wake. One that
// can never exist is not stored, since that is unobservable.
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

// acked reports whether the wake at a sequence number has been acknowledged.
func (p *process) acked(sequence uint32) bool { return p.acks != nil && p.acks.Contains(sequence) }

// ack acknowledges a wake, copying the set so that older versions are unaffected.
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
