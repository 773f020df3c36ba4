package rules

import (
	"cmp"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// MaterialisedWake is the wake of an event that is not stored yet. With
// EventIdentity the dedupe key will contain the event's sequence, which is
// known only when it is stored.
type MaterialisedWake struct {
	Input         string `codec:"1,omitempty"`
	DedupeKey     string `codec:"2,omitempty"`
	EventIdentity bool   `codec:"3,omitempty"`
}

// Wake returns the wake of the stored event.
func (w MaterialisedWake) Wake(processID string, sequence uint64) registry.EventWake {
	key := w.DedupeKey
	if w.EventIdentity {
		key = processID + ":" + strconv.FormatUint(sequence, 10)
	}
	return registry.EventWake{Input: w.Input, DedupeKey: key}
}

// Materialised holds the effects of an event.
type Materialised struct {
	Terminal *registry.EventTerminal
	Wake     *MaterialisedWake
}

// Materialise evaluates the semantics that the event's type declares: first the terminal, then the
// wake. The result shares memory with the payload. It returns PayloadRejected if a pointer does not
// match, if the kind of the selected output differs from the declared state, or if a terminal other
// than completed has no selector; and TooLarge if a text exceeds MaxMaterialisedBytes or the CPU
// budget is exhausted. Spec 4.3 to 4.5, A17.
func Materialise(t registry.ProcessEventType, payload Payload, work *Work) (Materialised, error) {
	if t.Semantics.Terminal == nil && t.Semantics.Wake == nil {
		return Materialised{}, nil
	}
	m, err := materialise(&t, payload, work)
	if refusal, ok := err.(*registry.Error); ok {
		refusal.Fields.EventType = t.Name
	}
	return m, err
}

func materialise(t *registry.ProcessEventType, payload Payload, work *Work) (Materialised, error) {
	var m Materialised
	e := evaluation{payload.text, work}
	if spec := t.Semantics.Terminal; spec != nil {
		output, err := e.output(t.Name, spec)
		if err != nil {
			return Materialised{}, err
		}
		m.Terminal = &registry.EventTerminal{State: spec.State, AwaitOutput: output}
	}
	if spec := t.Semantics.Wake; spec != nil {
		wake, err := e.wake(spec)
		if err != nil {
			return Materialised{}, err
		}
		m.Wake = wake
	}
	return m, nil
}

// output returns the output of a terminal event. If the selected
// value has the form of an output, it is the output. Otherwise it is put into
// one that fits the state.
func (e evaluation) output(eventType string, spec *registry.TerminalSpec) (registry.ProcessAwaitOutput, error) {
	if spec.AwaitOutput == nil {
		if spec.State == registry.StateCompleted {
			return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: e.payload}, nil
		}
		return registry.ProcessAwaitOutput{}, registry.Errorf(registry.CodePayloadRejected, registry.Fields{}, "failed or cancelled terminal events must declare await output")
	}
	value, err := e.value(spec.AwaitOutput)
	if err != nil {
		return registry.ProcessAwaitOutput{}, err
	}
	if len(value) > registry.MaxMaterialisedBytes {
		return registry.ProcessAwaitOutput{}, tooLarge("await_output", "bytes", registry.MaxMaterialisedBytes, len(value))
	}
	var output registry.ProcessAwaitOutput
	if output.UnmarshalJSON(value) != nil {
		return e.wrapOutput(spec.State, value)
	}
	if output.Kind.State() != spec.State {
		return registry.ProcessAwaitOutput{}, registry.Errorf(registry.CodePayloadRejected, registry.Fields{State: spec.State.String()},
			"event `%s` declares state %s, but its await output is of kind %s", eventType, spec.State, output.Kind)
	}
	return output, nil
}

func (e evaluation) wrapOutput(state registry.ProcessState, value registry.JSON) (registry.ProcessAwaitOutput, error) {
	switch state {
	case registry.StateCompleted:
		return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: value}, nil
	case registry.StateAbandoned:
		return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{Writer: registry.WriterOwnerDrain}}, nil
	}
	text, err := e.textOf(value)
	if err != nil {
		return registry.ProcessAwaitOutput{}, err
	}
	if len(text) > registry.MaxMaterialisedBytes {
		return registry.ProcessAwaitOutput{}, tooLarge("await_output.message", "bytes", registry.MaxMaterialisedBytes, len(text))
	}
	output := registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: text}
	if !jsontext.Absent(value) {
		output.Raw = value
	}
	if state == registry.StateFailed {
		output.Kind, output.Class, output.Code = registry.OutputFailure, registry.ClassExecution, "process_failed"
	}
	return output, nil
}

func (e evaluation) wake(spec *registry.WakeSpec) (*MaterialisedWake, error) {
	if spec.When != nil {
		value, err := e.value(spec.When)
		if err != nil {
			return nil, err
		}
		if !jsontext.Truthy(value) {
			return nil, nil
		}
	}
	input, err := e.text("wake.input", &spec.Input)
	if err != nil {
		return nil, err
	}
	wake := &MaterialisedWake{Input: input}
	switch dedupe := spec.DedupeKey; {
	case dedupe.Kind == registry.DedupeSelector && dedupe.Selector != nil:
		wake.DedupeKey, err = e.text("wake.dedupe_key", dedupe.Selector)
	case dedupe.Kind == registry.DedupeConst:
		wake.DedupeKey = dedupe.Const
	default:
		wake.EventIdentity = true
	}
	return wake, err
}

// WakeDeliveryFor returns the delivery for an event, or nil if it has no wake
// or no target is known. The target is override, which comes with the append,
// or else that of the process. Spec 4.6.
func WakeDeliveryFor(process *registry.ProcessRegistration, event *registry.ProcessEvent, override *registry.SessionScope) *registry.ProcessWakeDelivery {
	target := cmp.Or(override, process.WakeTarget)
	wake := event.Semantics.Wake
	if wake == nil || target == nil {
		return nil
	}
	return &registry.ProcessWakeDelivery{
		WakeID:          WakeID(*target, wake.DedupeKey),
		TargetSessionID: target.SessionID,
		TargetScopeID:   target.ScopeID(),
		ProcessID:       event.ProcessID,
		Sequence:        event.Sequence,
		EventType:       event.EventType,
		EventReplayKey:  event.ReplayKey,
		ProcessCausedBy: process.Provenance.CausedBy,
		DedupeKey:       wake.DedupeKey,
		Input:           wake.Input,
		CreatedAtMs:     event.OccurredAtMs,
	}
}
