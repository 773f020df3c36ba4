package rules

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// coreTypes is shared by all records and never changed.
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

// CoreEventTypes returns the seven core types. Their schemas and selectors are
// shared and must not be changed. Spec 4.1.
func CoreEventTypes() []registry.ProcessEventType {
	return append([]registry.ProcessEventType(nil), coreTypes...)
}

// CoreEventType returns the core type with this name. Do not change what it
// points to.
func CoreEventType(name string) (registry.ProcessEventType, bool) {
	for _, t := range coreTypes {
		if t.Name == name {
			return t, true
		}
	}
	return registry.ProcessEventType{}, false
}

// CompleteEventTypes returns the declared types and behind them the core types
// that are missing. The argument is not changed, but may be shared. Spec 4.1.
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

// CompleteRegistration fills in what a caller may leave out and a record has.
func CompleteRegistration(r *registry.ProcessRegistration) {
	if r.Identity.Kind == "" {
		derived := registry.DeriveIdentity(r.Input)
		r.Identity.Kind = derived.Kind
		if r.Identity.Label == nil {
			r.Identity.Label = derived.Label
		}
	}
	r.EventTypes = CompleteEventTypes(r.EventTypes)
}

// DeclaredEventTypes undoes CompleteEventTypes: it drops the core types at the
// end.
func DeclaredEventTypes(complete []registry.ProcessEventType) []registry.ProcessEventType {
	declared := complete
	for _, core := range slices.Backward(coreTypes) {
		if n := len(declared); n > 0 && declared[n-1].Name == core.Name && string(declared[n-1].PayloadSchema) == string(core.PayloadSchema) {
			declared = declared[:n-1]
		}
	}
	return declared
}

// SameEventType tells whether two event types are declared in the same way.
func SameEventType(a, b registry.ProcessEventType) bool {
	left, err := a.MarshalJSON()
	if err != nil {
		return false
	}
	right, err := b.MarshalJSON()
	return err == nil && registry.EqualJSON(left, right)
}

// CancelReason returns the reason in the payload of a request to cancel. Anybody may
// write that, so there may be none.
func CancelReason(payload Payload) string {
	reason, _ := jsontext.Unquote(jsontext.Child(payload.text, "reason"))
	return reason
}

// CompletionRequest returns the append that completes a process. Errors:
// InvalidArgument if the output has no JSON form. Spec 5.17.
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

// normalControl returns the normal form of a tool control: the one that it has
// in an output that was read. Spec 3.15.
func normalControl(control registry.JSON) (registry.JSON, error) {
	carrier := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null"), Control: control}
	text, err := carrier.MarshalJSON()
	if err == nil {
		err = carrier.UnmarshalJSON(text)
	}
	return carrier.Control, err
}
