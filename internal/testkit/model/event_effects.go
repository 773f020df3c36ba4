package model

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// canonical is the text of spec 2.3.
func canonical(raw registry.JSON) string {
	out, err := registry.CanonicalJSON(raw)
	if err != nil {
		panic(err)
	}
	return string(out)
}

func jsonText(v json.Marshaler) string {
	out, err := v.MarshalJSON()
	if err != nil {
		panic(err)
	}
	return string(out)
}

// equal models spec 2.2.
func equal(a, b json.Marshaler) bool {
	return registry.EqualJSON(registry.JSON(jsonText(a)), registry.JSON(jsonText(b)))
}

// members returns the fields of an object, or nil if raw is not one.
func members(raw registry.JSON) map[string]registry.JSON {
	var object map[string]registry.JSON
	if json.Unmarshal(raw, &object) != nil {
		return nil
	}
	return object
}

// accepts supports the schema keywords "type": "object" and "required", and "properties" with the
// types "integer" and "string". That is enough to exercise payload rejection.
func accepts(schema, payload registry.JSON) bool {
	keywords, object := members(schema), members(payload)
	if typ, ok := keywords["type"]; ok && canonical(typ) == `"object"` && object == nil {
		return false
	}
	if object == nil {
		return true
	}
	var required []string
	_ = json.Unmarshal(keywords["required"], &required)
	for _, name := range required {
		if _, ok := object[name]; !ok {
			return false
		}
	}
	for name, property := range members(keywords["properties"]) {
		value, ok := object[name]
		if !ok {
			continue
		}
		switch canonical(members(property)["type"]) {
		case `"integer"`:
			if _, err := strconv.ParseInt(string(value), 10, 64); err != nil {
				return false
			}
		case `"string"`:
			if canonical(value)[0] != '"' {
				return false
			}
		}
	}
	return true
}

// materialise returns an event's effects, or false if it must be rejected. identity is the dedupe
// key of event_identity. See spec 4.4, 4.5 and A17.
func materialise(spec registry.EventSemanticsSpec, payload registry.JSON, identity string) (registry.EventSemantics, bool) {
	var out registry.EventSemantics
	if t := spec.Terminal; t != nil {
		output, ok := terminalOutput(t, payload)
		if !ok {
			return out, false
		}
		out.Terminal = &registry.EventTerminal{State: t.State, AwaitOutput: output}
	}
	w := spec.Wake
	if w == nil {
		return out, true
	}
	if w.When != nil {
		when, ok := evaluate(*w.When, payload)
		if !ok {
			return out, false
		}
		switch canonical(when) {
		case "null", "false", `""`, "[]", "{}":
			return out, true
		}
	}
	input, ok := evaluate(w.Input, payload)
	if !ok {
		return out, false
	}
	out.Wake = &registry.EventWake{Input: textOf(input), DedupeKey: identity}
	switch w.DedupeKey.Kind {
	case registry.DedupeSelector:
		key, ok := evaluate(*w.DedupeKey.Selector, payload)
		if !ok {
			return out, false
		}
		out.Wake.DedupeKey = textOf(key)
	case registry.DedupeConst:
		out.Wake.DedupeKey = w.DedupeKey.Const
	}
	return out, true
}

// terminalOutput is the await output of a terminal event. See spec 4.4, A17.
func terminalOutput(t *registry.TerminalSpec, payload registry.JSON) (registry.ProcessAwaitOutput, bool) {
	if t.AwaitOutput == nil {
		return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: payload}, t.State == registry.StateCompleted
	}
	value, ok := evaluate(*t.AwaitOutput, payload)
	if !ok {
		return registry.ProcessAwaitOutput{}, false
	}
	var output registry.ProcessAwaitOutput
	if output.UnmarshalJSON(value) == nil {
		arms := map[registry.OutputKind]registry.ProcessState{
			registry.OutputSuccess: registry.StateCompleted, registry.OutputFailure: registry.StateFailed, registry.OutputCancelled: registry.StateCancelled, registry.OutputAbandoned: registry.StateAbandoned,
		}
		return output, arms[output.Kind] == t.State
	}
	raw := value
	if canonical(raw) == "null" {
		raw = nil
	}
	switch t.State {
	case registry.StateCompleted:
		return registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: value}, true
	case registry.StateFailed:
		return registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "process_failed", Message: textOf(value), Raw: raw}, true
	case registry.StateCancelled:
		return registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: textOf(value), Raw: raw}, true
	}
	return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{Writer: registry.WriterOwnerDrain}}, true
}

// evaluate returns the value that a selector selects. See spec 4.3.
func evaluate(s registry.Selector, payload registry.JSON) (registry.JSON, bool) {
	switch s.Kind {
	case registry.SelectPayload:
		return payload, true
	case registry.SelectPointer:
		return lookup(payload, s.Text)
	case registry.SelectConst:
		return s.Const, true
	case registry.SelectPresent:
		_, ok := lookup(payload, s.Text)
		return registry.JSON(strconv.FormatBool(ok)), true
	}
	fields := map[string]registry.Selector{}
	for _, field := range s.Fields {
		fields[field.Name] = field.Selector
	}
	out := s.Text
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value, ok := evaluate(fields[name], payload)
		if !ok {
			return nil, false
		}
		out = strings.ReplaceAll(out, "{"+name+"}", textOf(value))
	}
	return jsontext.AppendString(nil, out), true
}

// lookup returns the value at a JSON pointer. See spec 4.3.
func lookup(value registry.JSON, pointer string) (registry.JSON, bool) {
	if pointer == "" {
		return value, true
	}
	if !strings.HasPrefix(pointer, "/") {
		return nil, false
	}
	for _, token := range strings.Split(pointer, "/")[1:] {
		token = strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~")
		var elements []registry.JSON
		if json.Unmarshal(value, &elements) == nil && elements != nil {
			i, err := strconv.Atoi(token)
			if err != nil || i < 0 || i >= len(elements) || strconv.Itoa(i) != token {
				return nil, false
			}
			value = elements[i]
			continue
		}
		var ok bool
		if value, ok = members(value)[token]; !ok {
			return nil, false
		}
	}
	return value, true
}

// textOf returns a string as it is, and the canonical text of other values. See spec 4.3.
func textOf(value registry.JSON) string {
	var s *string
	if json.Unmarshal(value, &s) == nil && s != nil {
		return *s
	}
	return canonical(value)
}
