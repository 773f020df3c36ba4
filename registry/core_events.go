package registry

import (
	"encoding/hex"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// The seven core event types, which every process declares. See spec 4.1.
const (
	EventCancelRequested = "process.cancel_requested"
	EventWaiting         = "process.waiting"
	EventResumed         = "process.resumed"
	EventCompleted       = "process.completed"
	EventFailed          = "process.failed"
	EventCancelled       = "process.cancelled"
	EventAbandoned       = "process.abandoned"
)

// CancelRequest builds the event that requests cancellation of a process. Appending it does not
// change the status of the process. Its replay key deduplicates requests that have the same reason,
// which must be valid UTF-8. See spec 5.12.
func CancelRequest(processID string, reason *string) ProcessEventAppendRequest {
	payload := []byte(`{"reason":`)
	if reason == nil {
		payload = append(payload, "null}"...)
	} else {
		payload = append(jsontext.AppendString(payload, *reason), '}')
	}
	request := ProcessEventAppendRequest{EventType: EventCancelRequested, Payload: payload}
	// A reason that is not UTF-8 has no hash, but validation rejects its payload anyway.
	hash, _ := jsontext.Hash(request.EventType, request.Payload, MaxJSONDepth)
	request.Replay = &Replay{Key: "process:" + processID + ":cancel_requested:" + hex.EncodeToString(hash[:])}
	return request
}

// DeriveIdentity returns the conventional identity for a process with this input: the kind of work,
// and a label if the input has one. See spec 3.7.
func DeriveIdentity(input ProcessInput) ProcessIdentity {
	switch input.Kind {
	case InputToolCall:
		return ProcessIdentity{Kind: "tool", Label: textAt(input.Call, "tool_name")}
	case InputEngine:
		return ProcessIdentity{Kind: input.Engine}
	case InputSessionTurn:
		identity := ProcessIdentity{Kind: "session_turn"}
		for _, path := range [...][]string{{"subagent", "capability"}, {"usage_source"}, {"session_id"}} {
			if identity.Label = textAt(input.CreateRequest, path...); identity.Label != nil {
				break
			}
		}
		return identity
	default:
		identity := ProcessIdentity{Kind: "external"}
		for _, key := range [...]string{"label", "name", "title"} {
			// The first key that is present wins, even if its value is not a string.
			if memberOf(input.Metadata, key) != nil {
				identity.Label = textAt(input.Metadata, key)
				break
			}
		}
		return identity
	}
}

// memberOf returns a field of a JSON object, or nil.
func memberOf(raw JSON, name string) JSON {
	value, err := decode(source{text: raw}, func(in source) (JSON, error) {
		o := readObject(in)
		return o.get(name), o.done()
	})
	if err != nil {
		return nil
	}
	return value
}

// textAt returns the string at a path of field names, or nil.
func textAt(raw JSON, path ...string) *string {
	for _, name := range path {
		raw = memberOf(raw, name)
	}
	if len(raw) == 0 {
		return nil
	}
	text, err := readString(source{text: raw})
	if err != nil {
		return nil
	}
	return &text
}
