package registry

// EventSemantics records the effects that an event had when it was appended.
type EventSemantics struct {
	Terminal *EventTerminal `codec:"1,omitempty" form:"terminal"`
	Wake     *EventWake     `codec:"2,omitempty" form:"wake"`
}

// EventTerminal is the terminal state and output with which an event finished its process.
type EventTerminal struct {
	State       ProcessState       `codec:"1,omitempty"`
	AwaitOutput ProcessAwaitOutput `codec:"2"`
}

// EventWake is the wake that an event triggered: a notification for the target session.
type EventWake struct {
	Input     string `codec:"1,omitempty" form:"input"`
	DedupeKey string `codec:"2,omitempty" form:"dedupe_key"`
}

// ProcessEvent is an entry in a process's event log. Sequence numbers start at 1 and have no gaps.
// ReplayKey is empty if the append had none.
type ProcessEvent struct {
	ProcessID    string         `codec:"-"`
	Sequence     uint64         `codec:"-"`
	EventType    string         `codec:"1,omitempty"`
	Payload      JSON           `codec:"2,omitempty"`
	ReplayKey    string         `codec:"3,omitempty"`
	Semantics    EventSemantics `codec:"4"`
	OccurredAtMs uint64         `codec:"5,omitempty"`
	// Large is the result of the step or process, if the payload has only its placeholder.
	Large *LargeValue `codec:"6,omitempty,format=3"`
	// By is who has answered a question with this event. Events that were stored before format 4 lack it.
	By *Author `codec:"7,omitempty,format=4"`
}

// Replay carries the replay key, the idempotency key of an append. If an event with the same key,
// type and payload is already stored, it is returned instead of being appended again.
type Replay struct {
	Key string `codec:"1,omitempty" form:"key"`
}

// ProcessEventAppendRequest describes an event to append. WakeTargetScope, if set, overrides the
// record's wake target for this append.
type ProcessEventAppendRequest struct {
	EventType       string        `form:"event_type"`
	Payload         JSON          `form:"payload"`
	Replay          *Replay       `form:"replay"`
	WakeTargetScope *SessionScope `form:"wake_target_scope"`
	// Large is the result of a job's step, if the payload has only its placeholder.
	Large *LargeValue `form:"large"`
}

// ProcessEventAppendResult holds the stored event. WakeDelivery is nil if the event triggers no
// wake or there is no wake target.
type ProcessEventAppendResult struct {
	Event        ProcessEvent         `form:"event"`
	WakeDelivery *ProcessWakeDelivery `form:"wake_delivery"`
}

// ProcessWakeDelivery is a wake addressed to a session scope. Consumers deduplicate deliveries by
// WakeID.
type ProcessWakeDelivery struct {
	WakeID          string
	TargetSessionID string
	TargetScopeID   string
	// ProcessID, Sequence, EventType and EventReplayKey identify the triggering event.
	ProcessID       string
	Sequence        uint64
	EventType       string
	EventReplayKey  string
	ProcessCausedBy *CausalRef
	DedupeKey       string
	Input           string
	CreatedAtMs     uint64
}
