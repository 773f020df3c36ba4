package rules_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var coreNames = []string{"process.cancel_requested", "process.waiting", "process.resumed",
	"process.completed", "process.failed", "process.cancelled", "process.abandoned"}

func names(types []registry.ProcessEventType) []string {
	var names []string
	for _, t := range types {
		names = append(names, t.Name)
	}
	return names
}

func TestCoreEventTypes(t *testing.T) {
	t.Run("there are seven in their order", func(t *testing.T) {
		if got := names(rules.CompleteEventTypes(nil)); !slices.Equal(got, coreNames) {
			t.Errorf("got %v", got)
		}
	})
	t.Run("each is found by its name and nothing else is", func(t *testing.T) {
		for _, name := range coreNames {
			if got, ok := rules.CoreEventType(name); !ok || got.Name != name {
				t.Errorf("%s: %v %v", name, got, ok)
			}
		}
		if _, ok := rules.CoreEventType("process.wake"); ok {
			t.Error("found process.wake")
		}
	})
	t.Run("each terminal state has its type", func(t *testing.T) {
		for _, state := range []registry.ProcessState{registry.StateCompleted, registry.StateFailed, registry.StateCancelled, registry.StateAbandoned} {
			core, ok := rules.CoreEventType("process." + state.String())
			if !ok || core.Semantics.Terminal.State != state {
				t.Errorf("%s: %+v", state, core)
			}
		}
	})
}

func TestCompleteEventTypes(t *testing.T) {
	extra := registry.ProcessEventType{Name: "extra"}
	completed := registry.ProcessEventType{Name: registry.EventCompleted}
	for _, c := range []struct {
		name string
		in   []registry.ProcessEventType
		want []string
	}{
		{"nothing becomes the seven", nil, coreNames},
		{"extras come first when the seven are missing", []registry.ProcessEventType{extra}, append([]string{"extra"}, coreNames...)},
		{"declared core types stay where they are", []registry.ProcessEventType{completed, extra},
			[]string{coreNames[3], "extra", coreNames[0], coreNames[1], coreNames[2], coreNames[4], coreNames[5], coreNames[6]}},
		{"a complete list stays as it is", append(rules.CompleteEventTypes(nil), extra), append(slices.Clone(coreNames), "extra")},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := rules.CompleteEventTypes(c.in)
			if !slices.Equal(names(got), c.want) {
				t.Errorf("got %v", names(got))
			}
			if again := rules.CompleteEventTypes(got); !slices.Equal(names(again), c.want) {
				t.Errorf("completing twice gives %v", names(again))
			}
		})
	}
	t.Run("the room behind the argument is not written to", func(t *testing.T) {
		room := make([]registry.ProcessEventType, 20)
		rules.CompleteEventTypes(room[:0])
		if room[0].Name != "" {
			t.Error("the caller's array was changed")
		}
	})
}

func TestCompletionRequest(t *testing.T) {
	for _, c := range []struct {
		name    string
		output  registry.ProcessAwaitOutput
		event   string
		payload string
	}{
		{"a success keeps its value as sent", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`[ 1.0 ]`)},
			"process.completed", `{"await_output":{"type":"success","value":[ 1.0 ]}}`},
		{"a failure", registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassInternal},
			"process.failed", `{"await_output":{"type":"failure","class":"internal","code":"","message":""}}`},
		{"a cancellation", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: "m"},
			"process.cancelled", `{"await_output":{"type":"cancelled","message":"m"}}`},
		{"an abandonment", registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{Writer: registry.WriterSweep, EpochMs: 1}},
			"process.abandoned", `{"await_output":{"type":"abandoned","evidence":{"writer":"sweep","epoch_ms":1}}}`},
		{"a control is brought into normal form", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Control: registry.JSON(`{"x":1,"value":1,"type":"finish"}`)},
			"process.cancelled", `{"await_output":{"type":"cancelled","message":"","control":{"type":"finish","value":1}}}`},
	} {
		t.Run(c.name+" is an append of its terminal type, and materialises as itself", func(t *testing.T) {
			got, err := rules.CompletionRequest("P", c.output)
			if err != nil {
				t.Fatal(err)
			}
			if got.EventType != c.event || string(got.Payload) != c.payload || got.Replay.Key != "process:P:terminal:"+c.event {
				t.Errorf("got %+v %s", got, got.Payload)
			}
			core, _ := rules.CoreEventType(got.EventType)
			m, err := rules.Materialise(core, checked(t, got.Payload), nil)
			if err != nil || m.Wake != nil || m.Terminal.State != c.output.Kind.State() {
				t.Fatalf("got %+v, %v", m.Terminal, err)
			}
			if text, err := m.Terminal.AwaitOutput.MarshalJSON(); `{"await_output":`+string(text)+"}" != c.payload {
				t.Errorf("the output became %s, %v", text, err)
			}
		})
	}
	for name, output := range map[string]registry.ProcessAwaitOutput{
		"an output without a form is refused": {Kind: registry.OutputSuccess},
		"a malformed control is refused":      {Kind: registry.OutputCancelled, Control: registry.JSON(`1`)},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := rules.CompletionRequest("P", output); !errors.Is(err, registry.ErrInvalidArgument) {
				t.Error(err)
			}
		})
	}
}
