package registry

import "context"

// Appender appends events to many processes in one call. Implementations are safe for concurrent use.
// See spec 5.52.
type Appender interface {
	// AppendEvents applies [Events.AppendEvent] to each item under its fence, and returns one result
	// for each. Unlike a batch it is not atomic. Every item has a replay key, so the call is safe to
	// repeat, and uses no client session.
	//
	// Errors: InvalidArgument, TooLarge.
	AppendEvents(ctx context.Context, appends []EventAppend) ([]AppendedEvent, error)
}

// MaxAppends is the maximum number of items in one [Appender.AppendEvents] call.
const MaxAppends = 256

// EventAppend is an event that the holder of a lease appends under a replay key.
type EventAppend struct {
	ProcessID string `json:"process_id"`
	EventType string `json:"event_type"`
	Payload   JSON   `json:"payload"`
	ReplayKey string `json:"replay_key"`
	Fence     Fence  `json:"fence"`
}

// AppendedEvent is the result of an [EventAppend]: the position and time of the stored event, or the
// error that [Events.AppendEvent] would have returned.
type AppendedEvent struct {
	Sequence     uint64
	OccurredAtMs uint64
	Refusal      *Error
}
