package decide

import (
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func FuzzEnding_StoresASuccessAsItsEventWould(f *testing.F) {
	nested := strings.Repeat("[", registry.MaxJSONDepth-2) + strings.Repeat("]", registry.MaxJSONDepth-2)
	for _, value := range []string{`1`, `null`, `-0.0`, `1e2`, "\t \"a \"\r\n", `{ "b": 1, "a": [ 2 ], "b": 3 }`, `"\u00e9<"`, `{"type":"failure"}`, nested} {
		f.Add([]byte(value))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		output := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: value, Code: "not of this kind"}
		got, err := ending("p", output)
		if err != nil || rules.ValidateOutput(output) != nil {
			return
		}
		core, _ := rules.CoreEventType(got.EventType)
		payload, err := rules.CheckPayload("output", got.EventType, got.Payload)
		if err != nil {
			t.Fatal(err)
		}
		want, err := rules.Materialise(core, payload, nil)
		if err != nil || !reflect.DeepEqual(&got.Terminal, want.Terminal) {
			t.Errorf("%q is stored as %+v, and by its event as %+v: %v", value, got.Terminal, want.Terminal, err)
		}
	})
}
