package rules

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// coreTypes is shared by all records and never modified.
var coreTypes = []registry.ProcessEventType{
	plainType(registry.EventCancelRequested),
	plainType(registry.EventWaiting),
	plainType(registry.EventResumed),
	terminalType(registry.EventCompleted, registry.StateCompleted),
	terminalType(registry.EventFailed, registry.StateFailed),
	terminalType(registry.EventCancelled, registry.StateCancelled),
	terminalType(registry.EventAbandoned, registry.StateAbandoned),
}

func plainType(name string) registry.ProcessEventType {
	return registry.ProcessEventType{Name: name, PayloadSchema: registry.JSON("{}")}
}

func terminalType(name string, state registry.ProcessState) registry.ProcessEventType {
	t := plainType(name)
	t.Semantics.Terminal = &registry.TerminalSpec{
		State:       state,
		AwaitOutput: &registry.Selector{Kind: registry.SelectPointer, Text: "/await_output"},
	}
	return t
}

// CoreEventType returns the core event type with this name. The values that it points to must not
// be modified.
func CoreEventType(name string) (registry.ProcessEventType, bool) {
	for _, t := range coreTypes {
		if t.Name == name {
			return t, true
		}
	}
	return registry.ProcessEventType{}, false
}

// CompleteEventTypes returns the declared types followed by any missing core types. It does not
// modify declared, but the result may alias it. See spec 4.1.
func CompleteEventTypes(declared []registry.ProcessEventType) []registry.ProcessEventType {
	if len(declared) == 0 {
		return slices.Clip(coreTypes)
	}
	// Clip, so that append does not write into the caller's array.
	complete := slices.Clip(declared)
	for i, core := range coreTypes {
		if !slices.ContainsFunc(declared, func(t registry.ProcessEventType) bool { return t.Name == core.Name }) {
			complete = append(slices.Grow(complete, len(coreTypes)-i), core)
		}
	}
	return complete
}

// CompleteRegistration fills in the defaults: the derived identity and the core event types.
func CompleteRegistration(r *registry.ProcessRegistration) {
	if r.Identity.Kind == "" {
		derived := registry.DeriveIdentity(r.Input)
		r.Identity.Kind = derived.Kind
		r.Identity.Label = cmp.Or(r.Identity.Label, derived.Label)
	}
	r.EventTypes = CompleteEventTypes(r.EventTypes)
}

// DeclaredEventTypes is the inverse of [CompleteEventTypes]: it drops the trailing core types.
func DeclaredEventTypes(complete []registry.ProcessEventType) []registry.ProcessEventType {
	declared := complete
	for _, core := range slices.Backward(coreTypes) {
		if n := len(declared); n > 0 && declared[n-1].Name == core.Name && string(declared[n-1].PayloadSchema) == string(core.PayloadSchema) {
			declared = declared[:n-1]
		}
	}
	return declared
}

// SameEventType reports whether two event types have equal declarations.
func SameEventType(a, b registry.ProcessEventType) bool {
	left, err := a.MarshalJSON()
	if err != nil {
		return false
	}
	right, err := b.MarshalJSON()
	return err == nil && registry.EqualJSON(left, right)
}

// CancelReason returns the reason in the payload of a cancellation request. Any client can write
// that payload, so the reason may be missing.
func CancelReason(payload Payload) string {
	reason, _ := jsontext.Unquote(jsontext.Child(payload.text, "reason"))
	return reason
}

// CompletionRequest returns the append that completes a process, or InvalidArgument if the output
// cannot be encoded. See spec 5.17.
func CompletionRequest(processID string, output registry.ProcessAwaitOutput) (registry.ProcessEventAppendRequest, error) {
	if !jsontext.Absent(output.Control) {
		control, err := normalControl(output.Control)
		if err != nil {
			return registry.ProcessEventAppendRequest{}, err
		}
		output.Control = control
	}
	text, err := output.MarshalJSON()
	if err != nil {
		return registry.ProcessEventAppendRequest{}, err
	}
	eventType := "process." + output.Kind.State().String()
	return registry.ProcessEventAppendRequest{
		EventType: eventType,
		Payload:   slices.Concat([]byte(`{"await_output":`), text, []byte("}")),
		Replay:    &registry.Replay{Key: fmt.Sprintf("process:%s:terminal:%s", processID, eventType)},
	}, nil
}

// normalControl normalizes a tool control by round-tripping it through an output's JSON encoding.
// See spec 3.15.
func normalControl(control registry.JSON) (registry.JSON, error) {
	carrier := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null"), Control: control}
	text, err := carrier.MarshalJSON()
	if err == nil {
		err = carrier.UnmarshalJSON(text)
	}
	return carrier.Control, err
}
