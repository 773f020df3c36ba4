package registry

import "math"

// The forms of spec 3.10 to 3.12: events, appends and wake deliveries.

// invocationSession is in the invocation of each event, whatever the session of
// the caller.
const invocationSession = "runtime"

const msPerSecond, nanosPerMs, nanosPerSecond = 1000, 1_000_000, 1_000_000_000

// encodeInvocation writes the invocation of an event. It repeats what is in the
// event, so it is not stored.
func encodeInvocation(e *encoder, name, processID string, sequence uint64, eventType, replayKey string) {
	e.openObject(name)
	e.openObject("scope")
	e.str("session_id", invocationSession)
	e.close('}')
	e.openObject("subject")
	e.str("type", "process_event")
	e.str("process_id", processID)
	e.u64("sequence", sequence)
	e.str("event_type", eventType)
	e.close('}')
	e.openObject("caused_by")
	e.str("type", "process")
	e.str("process_id", processID)
	e.close('}')
	if replayKey != "" {
		e.object("replay", Replay{Key: replayKey})
	}
	e.close('}')
}

// readInvocation returns the replay key; the rest repeats the event.
func readInvocation(in source) (string, error) {
	in.strict = false
	o := readObject(in)
	required(o, "scope", func(in source) (string, error) {
		scope := readObject(in)
		return scope.str("session_id"), scope.done()
	})
	required(o, "subject", func(in source) (string, error) {
		subject := readObject(in)
		return subject.str("type"), subject.done()
	})
	replay := optionalOr(o, "replay", Replay{}, readReplay)
	return replay.Key, o.done()
}

func (t EventTerminal) encode(e *encoder) {
	e.open('{')
	e.word("state", t.State)
	e.object("await_output", t.AwaitOutput)
	e.close('}')
}

func readEventTerminal(in source) (EventTerminal, error) {
	o := readObject(in)
	return EventTerminal{
		State:       required(o, "state", readTerminalState),
		AwaitOutput: required(o, "await_output", readProcessAwaitOutput),
	}, o.done()
}

func (v ProcessEvent) encode(e *encoder) {
	e.open('{')
	e.str("process_id", v.ProcessID)
	e.u64("sequence", v.Sequence)
	e.str("event_type", v.EventType)
	e.free("payload", v.Payload)
	encodeInvocation(e, "invocation", v.ProcessID, v.Sequence, v.EventType, v.ReplayKey)
	e.object("semantics", v.Semantics)
	e.openObject("occurred_at")
	e.u64("secs_since_epoch", v.OccurredAtMs/msPerSecond)
	e.u64("nanos_since_epoch", v.OccurredAtMs%msPerSecond*nanosPerMs)
	e.close('}')
	encodeOptional(e, "large", v.Large)
	encodeOptional(e, "by", v.By)
	e.close('}')
}

func readProcessEvent(in source) (ProcessEvent, error) {
	o := readObject(in)
	return ProcessEvent{
		ProcessID:    o.str("process_id"),
		Sequence:     o.u64("sequence"),
		EventType:    o.str("event_type"),
		Payload:      o.free("payload"),
		ReplayKey:    required(o, "invocation", readInvocation),
		Semantics:    required(o, "semantics", readEventSemantics),
		OccurredAtMs: required(o, "occurred_at", readSystemTime),
		Large:        optional(o, "large", readLargeValue),
		By:           optional(o, "by", readAuthor),
	}, o.done()
}

// readSystemTime returns milliseconds. It is the only form of spec 3 that
// refuses unknown members.
func readSystemTime(in source) (uint64, error) {
	o := readObject(in)
	for _, m := range o.members {
		if m.name != "secs_since_epoch" && m.name != "nanos_since_epoch" {
			o.fail(m.name, badForm("unknown field"))
		}
	}
	secs, nanos := o.u64("secs_since_epoch"), o.u32("nanos_since_epoch")
	switch {
	case o.err != nil:
	case nanos >= nanosPerSecond:
		o.fail("nanos_since_epoch", badForm("expected less than a second"))
	case secs > (math.MaxUint64-msPerSecond)/msPerSecond:
		o.fail("secs_since_epoch", badForm("too far in the future"))
	}
	return secs*msPerSecond + uint64(nanos)/nanosPerMs, o.done()
}

func (d ProcessWakeDelivery) encode(e *encoder) {
	e.open('{')
	e.str("wake_id", d.WakeID)
	e.str("target_session_id", d.TargetSessionID)
	e.str("target_scope_id", d.TargetScopeID)
	e.str("process_id", d.ProcessID)
	e.u64("sequence", d.Sequence)
	e.str("event_type", d.EventType)
	encodeInvocation(e, "event_invocation", d.ProcessID, d.Sequence, d.EventType, d.EventReplayKey)
	encodeOptional(e, "process_caused_by", d.ProcessCausedBy)
	e.str("dedupe_key", d.DedupeKey)
	e.str("input", d.Input)
	e.u64("created_at_ms", d.CreatedAtMs)
	e.close('}')
}

func readProcessWakeDelivery(in source) (ProcessWakeDelivery, error) {
	o := readObject(in)
	return ProcessWakeDelivery{
		WakeID:          o.str("wake_id"),
		TargetSessionID: o.str("target_session_id"),
		TargetScopeID:   o.str("target_scope_id"),
		ProcessID:       o.str("process_id"),
		Sequence:        o.u64("sequence"),
		EventType:       orDefault(o, "event_type", "process.wake", readString),
		EventReplayKey:  orDefault(o, "event_invocation", "", readInvocation),
		ProcessCausedBy: optional(o, "process_caused_by", readCausalRef),
		DedupeKey:       o.str("dedupe_key"),
		Input:           o.str("input"),
		CreatedAtMs:     o.u64("created_at_ms"),
	}, o.done()
}
