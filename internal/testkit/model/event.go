package model

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// appendEvent models spec 5.12, in the order of spec A2. The numbers are the spec's steps.
func (s *State) appendEvent(op AppendEvent) Answer {
	p := s.Processes[op.ProcessID]
	declared := p.declared(op.Request.EventType)
	terminal := declared != nil && declared.Semantics.Terminal != nil
	return s.withFence(op.ProcessID, op.Fence, terminal, func(p *Process) Answer { return s.append(op, p, declared, false) }) // 1
}

// append follows the fence check. byParent is true for the leader's cancel request to a child.
func (s *State) append(op AppendEvent, p *Process, declared *registry.ProcessEventType, byParent bool) Answer {
	request := op.Request
	payload, err := rules.CheckPayload("payload", request.EventType, request.Payload) // 2
	if err != nil {
		panic(err)
	}
	hash := payload.Hash()
	if request.Replay != nil && request.Replay.Key != "" { // 3
		for _, e := range p.Events {
			if e.ReplayKey != request.Replay.Key {
				continue
			}
			if e.PayloadHash != hash {
				a := refuse(registry.CodeReplayConflict, op.ProcessID)
				a.Fields.ReplayKey = request.Replay.Key
				return a
			}
			if e.EventType == "process.cancel_requested" {
				s.cancel(p, s.Revision, request, byParent)
			}
			return p.appendAnswer(e.ProcessEvent, request.WakeTargetScope)
		}
		if a := p.refuseRetained(request.Replay.Key, hash); a.Code != 0 && request.EventType == signalType { // spec 15.1
			return a
		}
	}
	about := func(code registry.Code) Answer {
		a := refuse(code, op.ProcessID)
		a.Fields.EventType = request.EventType
		return a
	}
	if declared == nil { // 4
		return about(registry.CodeUndeclaredEvent)
	}
	needsKey := declared.Semantics.Terminal != nil || request.EventType == "process.cancel_requested" // 5
	if needsKey && (request.Replay == nil || request.Replay.Key == "") {
		return about(registry.CodeMissingReplayKey)
	}
	if request.Replay != nil && request.Replay.Key == "" { // A16
		return about(registry.CodeInvalidArgument)
	}
	if !accepts(declared.PayloadSchema, request.Payload) { // 6
		return about(registry.CodePayloadRejected)
	}
	sequence := uint64(len(p.Events)) + 1
	identity := fmt.Sprintf("%s:%d", op.ProcessID, sequence)
	if p.Earlier != nil { // A32
		identity += fmt.Sprint(":", p.Life)
	}
	semantics, ok := materialise(declared.Semantics, request.Payload, identity) // 7
	if !ok {
		return about(registry.CodePayloadRejected)
	}
	asksToCancel := request.EventType == "process.cancel_requested"
	needsReader := s.KeepsRelied && isSignal(request.EventType, cmp.Or(request.Replay, new(registry.Replay)).Key) // spec 15
	if (semantics.Terminal != nil || asksToCancel || needsReader) && p.State != registry.StateRunning {           // 8
		return p.refuseTerminal()
	}
	finishes := semantics.Terminal != nil || asksToCancel && p.isForcedBy(request)
	if finishes && op.Fence == nil && s.isHeldLock(p) { // spec 20
		return p.refuseFence()
	}
	e := registry.ProcessEvent{ // 9
		ProcessID: op.ProcessID, Sequence: sequence, EventType: request.EventType, Payload: request.Payload,
		Semantics: semantics, OccurredAtMs: s.ClockMs,
	}
	if request.Replay != nil {
		e.ReplayKey = request.Replay.Key
	}
	if recordsCall(op) && p.Runs.Journal == registry.JournalTurns && !p.Lease.HasLanguage { // A25
		return p.refuseFence()
	}
	child := s.failedChild(p, e) // A34
	if child != nil && (child.State == registry.StateRunning || child.State == registry.StateCompleted) {
		return refuse(registry.CodeLifeEnded, child.Registration.ID)
	}
	if e.Large, ok = s.adopt(op.ProcessID, request.Large); !ok { // spec 11.1
		return refuse(registry.CodeNotFound, op.ProcessID)
	}
	if recordsCall(op) && p.Lease.HasLanguage {
		p.Runs.Journal = registry.JournalTurns
	}
	before := s.Revision
	p.withdrawText(e)
	s.showEntry(p, e)
	s.store(p, Event{ProcessEvent: e, PayloadHash: hash})
	if child != nil && !child.Runs.FailureRead {
		child.Runs.FailureRead, child.Revision = true, s.Revision
	}
	if asksToCancel {
		s.cancel(p, before, request, byParent)
	}
	return p.appendAnswer(e, request.WakeTargetScope) // 10
}

// store appends an event and applies its effects.
func (s *State) store(p *Process, e Event) {
	if s.KeepsRelied {
		p.withdrawTails(e.ProcessEvent)
	}
	p.Events = append(p.Events, e)
	p.Temporary = false
	if parked := p.Runs.Parked; parked != nil && signalledBy(*parked, e.ProcessEvent) {
		p.wake()
	}
	s.changed(p)
	if end := e.Semantics.Terminal; end != nil {
		p.State, p.Output, p.Wait, p.Runs.FailingSteps = end.State, &end.AwaitOutput, nil, nil
		p.EndRevision, p.Runs.LateCall = s.Revision, nil
		if p.Registration.OnFailure != "" && (end.State == registry.StateFailed || end.State == registry.StateAbandoned) {
			p.Runs.FailureHandler = &registry.FailureHandler{Due: true}
		}
		s.Archive.add(p)
		if !s.KeepsDelays || end.State == registry.StateCompleted || p.Runs.LastFailure != nil || p.Runs.Parked != nil {
			p.wake()
		}
		for _, other := range s.Processes {
			if parked := other.Runs.Parked; parked != nil && parked.ProcessID == e.ProcessID {
				s.wakeBy(other, e.ProcessID)
			}
		}
		if parent := s.Processes[p.cause()]; parent != nil && parent.Runs.Parked != nil && parent.Runs.Parked.Children != nil {
			s.awaitChildren(parent, func(id string) bool { return id == e.ProcessID })
		}
	}
}

// cancelled returns the output that a cancellation request produces. See spec A28.
func cancelled(payload registry.JSON) registry.ProcessAwaitOutput {
	var reason string
	_ = json.Unmarshal(members(payload)["reason"], &reason)
	return registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: reason}
}

// endIdle finishes a process that no worker is running, within one revision. See spec A28.
func (s *State) endIdle(p *Process, before uint64, output registry.ProcessAwaitOutput) {
	if p.State == registry.StateRunning && s.isIdle(p) {
		s.Revision = before
		s.endByStore(p, output)
	}
}

// endByStore writes a terminal event on behalf of the registry instead of an owner. See spec A28.
func (s *State) endByStore(p *Process, output registry.ProcessAwaitOutput) {
	id, state := p.Registration.ID, output.Kind.State()
	e := registry.ProcessEvent{
		ProcessID: id, Sequence: uint64(len(p.Events)) + 1, EventType: "process." + state.String(), OccurredAtMs: s.ClockMs,
		Payload: registry.JSON(`{"await_output":` + jsonText(output) + `}`), ReplayKey: "process:" + id + ":terminal:process." + state.String(),
		Semantics: registry.EventSemantics{Terminal: &registry.EventTerminal{State: state, AwaitOutput: output}},
	}
	if slices.ContainsFunc(p.Events, func(other Event) bool { return other.ReplayKey == e.ReplayKey }) {
		e.ReplayKey = ""
	}
	payload, err := rules.CheckPayload("payload", e.EventType, e.Payload)
	if err != nil {
		panic(err)
	}
	s.store(p, Event{ProcessEvent: e, PayloadHash: payload.Hash()})
}

func (p *Process) declared(name string) *registry.ProcessEventType {
	if p == nil {
		return nil
	}
	for i := range p.Registration.EventTypes {
		if p.Registration.EventTypes[i].Name == name {
			return &p.Registration.EventTypes[i]
		}
	}
	return nil
}

// appendAnswer returns an event with its wake delivery. See spec 4.6.
func (p *Process) appendAnswer(e registry.ProcessEvent, target *registry.SessionScope) Answer {
	a := Answer{Event: &e}
	if target == nil {
		target = p.Registration.WakeTarget
	}
	wake := e.Semantics.Wake
	if wake == nil || target == nil {
		return a
	}
	scope := "session:" + target.SessionID
	if target.AgentFrameID != "" {
		scope += "/frame:" + target.AgentFrameID
	}
	a.Delivery = &registry.ProcessWakeDelivery{
		WakeID: rules.WakeID(*target, wake.DedupeKey), TargetSessionID: target.SessionID, TargetScopeID: scope,
		ProcessID: e.ProcessID, Sequence: e.Sequence, EventType: e.EventType, EventReplayKey: e.ReplayKey,
		ProcessCausedBy: p.Registration.Provenance.CausedBy, DedupeKey: wake.DedupeKey, Input: wake.Input,
		CreatedAtMs: e.OccurredAtMs,
	}
	return a
}

func (s *State) selectEvents(id string, wanted func(p *Process, e Event) bool) Answer {
	return s.withProcess(id, func(p *Process) Answer {
		var a Answer
		for _, e := range p.Events {
			if wanted(p, e) {
				a.Events = append(a.Events, e.ProcessEvent)
			}
		}
		return a
	})
}

// EventsAfter models spec 5.13.
type EventsAfter struct {
	ProcessID string
	After     uint64
}

func (op EventsAfter) step(s *State) Answer {
	return s.selectEvents(op.ProcessID, func(_ *Process, e Event) bool { return e.Sequence > op.After })
}

// RecentEvents models spec 5.15.
type RecentEvents struct {
	ProcessID string
	Limit     uint64
}

func (op RecentEvents) step(s *State) Answer {
	return s.selectEvents(op.ProcessID, func(p *Process, e Event) bool {
		newer := uint64(len(p.Events)) - e.Sequence
		return newer < op.Limit
	})
}

// CountEventsThrough models spec 5.14.
type CountEventsThrough struct {
	ProcessID string
	EventType string
	Through   uint64
}

func (op CountEventsThrough) step(s *State) Answer {
	a := s.selectEvents(op.ProcessID, func(_ *Process, e Event) bool {
		return e.EventType == op.EventType && e.Sequence <= op.Through
	})
	a.Count, a.Events = uint64(len(a.Events)), nil
	return a
}

// WakeEventsAfter models spec 5.16. It does not matter whether the wake had a target.
type WakeEventsAfter struct {
	ProcessID string
	After     uint64
}

func (op WakeEventsAfter) step(s *State) Answer {
	return s.selectEvents(op.ProcessID, func(p *Process, e Event) bool {
		return e.Sequence > op.After && e.Semantics.Wake != nil && !p.Acked[e.Sequence]
	})
}

// lastSequence is the highest possible sequence: 100,000 events plus the four that can finish a
// process. See spec A16.
const lastSequence = 100_004

// ackWake models spec 5.24. The event need not exist yet.
func (s *State) ackWake(op AckWake) Answer {
	return s.withProcess(op.ProcessID, func(p *Process) Answer {
		if op.Sequence > 0 && op.Sequence <= lastSequence && !p.Acked[op.Sequence] {
			p.Acked[op.Sequence] = true
			s.Revision++
		}
		return Answer{}
	})
}
