package registry_test

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestCancelRequest(t *testing.T) {
	for _, c := range []struct {
		name         string
		reason       *string
		payload, key string
	}{
		{"a reason is part of payload and key", ptr("stop"), `{"reason":"stop"}`,
			"process:proc-terminal:cancel_requested:85a6238fa9840bc3105d1a06ca03df61803080fefa838ab687d36662275be019"},
		{"no reason is null", nil, `{"reason":null}`,
			"process:proc-terminal:cancel_requested:5532b5f3befaa3efc27b125b501ee870e6405e058b099410f23165e543d2a782"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := registry.CancelRequest("proc-terminal", c.reason)
			if got.EventType != registry.EventCancelRequested || string(got.Payload) != c.payload || got.Replay.Key != c.key || got.WakeTargetScope != nil {
				t.Errorf("got %+v %s", got, got.Payload)
			}
			if _, err := rules.ValidateAppendRequest(got); err != nil {
				t.Error(err)
			}
		})
	}
	t.Run("a reason that is not UTF-8 is refused when validated", func(t *testing.T) {
		if _, err := rules.ValidateAppendRequest(registry.CancelRequest("p", ptr("\xff"))); !errors.Is(err, registry.ErrInvalidArgument) {
			t.Error(err)
		}
	})
}

func TestDeriveIdentity(t *testing.T) {
	call := func(text string) registry.ProcessInput {
		return registry.ProcessInput{Kind: registry.InputToolCall, Call: registry.JSON(text)}
	}
	turn := func(text string) registry.ProcessInput {
		return registry.ProcessInput{Kind: registry.InputSessionTurn, CreateRequest: registry.JSON(text)}
	}
	external := func(text string) registry.ProcessInput {
		return registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(text)}
	}
	for _, c := range []struct {
		name  string
		input registry.ProcessInput
		kind  string
		label *string
	}{
		{"a tool call is labelled with its tool", call(`{"tool_name":"gr\u0065p"}`), "tool", ptr("grep")},
		{"a tool call without a tool has no label", call(`{}`), "tool", nil},
		{"a broken call has no label", call(`{`), "tool", nil},
		{"an engine is its kind", registry.ProcessInput{Kind: registry.InputEngine, Engine: "lua"}, "lua", nil},
		{"a turn is labelled with its capability", turn(`{"subagent":{"capability":"c"},"usage_source":"u","session_id":"s"}`), "session_turn", ptr("c")},
		{"then with its usage source", turn(`{"subagent":null,"usage_source":"u","session_id":"s"}`), "session_turn", ptr("u")},
		{"then with its session", turn(`{"session_id":"s"}`), "session_turn", ptr("s")},
		{"a turn may have no label", turn(`{}`), "session_turn", nil},
		{"an external input is labelled with its label", external(`{"title":"t","name":"n","label":"l"}`), "external", ptr("l")},
		{"then with its name", external(`{"title":"t","name":"n"}`), "external", ptr("n")},
		{"then with its title", external(`{"title":"t"}`), "external", ptr("t")},
		{"a label that is no string hides the name", external(`{"label":null,"name":"n"}`), "external", nil},
		{"metadata need not be an object", external(`[1]`), "external", nil},
		{"metadata may be absent", external(``), "external", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := registry.DeriveIdentity(c.input)
			if got.Kind != c.kind || (got.Label == nil) != (c.label == nil) || got.Label != nil && *got.Label != *c.label || got.Definition != nil {
				t.Errorf("got %+v", got)
			}
		})
	}
}
