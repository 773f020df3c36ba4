package work

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file checks that the result of a step decodes to what the function returned. Spec 9.3.

// alteration is how a value changes on its way through JSON.
type alteration struct {
	what string
	// wrong means that no handler can want it. Otherwise the handler may not use what is lost.
	wrong bool
}

// encodeResult returns an error if a result must not be stored, and warns if it loses something.
func (c *call) encodeResult(path journal.Path, value any, declared reflect.Type) (text registry.JSON, err error) {
	var altered *alteration
	c.run.journal.unlocked(func() {
		if text, err = journal.Marshal(value); err == nil {
			altered = alterationOf(value, declared, text)
		}
	})
	switch {
	case altered == nil:
		return text, err
	case altered.wrong || rules.Strict(&c.run.process):
		return nil, errors.New(altered.what)
	}
	c.run.warn(journal.WarningValueChanged, fmt.Sprintf("the result of step %q changes when it is stored: %s", path, altered.what))
	return text, nil
}

// alterationOf returns nil if value, which was encoded as text, comes back as documented. It also does
// so if text does not decode at all, which the step reports once the result is safe.
func alterationOf(value any, declared reflect.Type, text registry.JSON) *alteration {
	defer func() { _ = recover() }() // likewise if its UnmarshalJSON panics
	if at := badTextIn(value, text, "result"); at != "" {
		return &alteration{what: at + " is not valid UTF-8: use []byte for binary data"}
	}
	if declared.Kind() == reflect.Interface || !traitsOf(declared).mayAlter {
		return nil
	}
	original, decoded := reflect.ValueOf(value), reflect.New(declared)
	if decodeExactly(text, decoded.Interface()) != nil {
		return nil
	}
	if at := lostField(original, decoded.Elem(), "result"); at != "" {
		return &alteration{what: at + " is not stored, because an embedded type hides it: give that type a field name"}
	}
	again, err := journal.Marshal(decoded.Elem().Interface())
	if err != nil || bytes.Equal(again, text) {
		return nil
	}
	var before, after any
	if decodeExactly(text, &before) != nil || decodeExactly(again, &after) != nil {
		return nil
	}
	return jsonAlteration(before, after, "result")
}

// mayAlter reports whether encoding/json could change a value of this type, apart from its elements.
func mayAlter(t reflect.Type) bool {
	if t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[json.RawMessage]() || t == reflect.TypeFor[registry.JSON]() {
		return false
	}
	return encodesItself(t) || embeds(t)
}

var ownEncodings = []reflect.Type{
	reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextUnmarshaler](),
}

func encodesItself(t reflect.Type) bool {
	return slices.ContainsFunc(ownEncodings, reflect.PointerTo(t).Implements)
}

func embeds(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool { return f.Anonymous })
}

// lostField returns the path of an exported field that has come back empty, or "". That happens if two
// embedded structs have it, or if one lends the outer struct its MarshalJSON. It follows only what has
// been decoded, and so cannot run into a cycle.
func lostField(before, after reflect.Value, at string) string {
	t := before.Type()
	if !traitsOf(t).mayAlter || encodesItself(t) && !embedsEncoder(t) {
		return ""
	}
	switch before.Kind() {
	case reflect.Pointer:
		if !before.IsNil() && !after.IsNil() {
			return lostField(before.Elem(), after.Elem(), at)
		}
	case reflect.Slice, reflect.Array:
		for i := range min(before.Len(), after.Len()) {
			if lost := lostField(before.Index(i), after.Index(i), ""); lost != "" {
				return fmt.Sprintf("%s[%d]%s", at, i, lost)
			}
		}
	case reflect.Map:
		for key, element := range before.Seq2() {
			if twin := after.MapIndex(key); twin.IsValid() {
				if lost := lostField(element, twin, ""); lost != "" {
					return at + "[…]" + lost
				}
			}
		}
	case reflect.Struct:
		return lostInStruct(before, after, at)
	}
	return ""
}

func lostInStruct(before, after reflect.Value, at string) string {
	for field, value := range before.Fields() {
		if !field.IsExported() && !field.Anonymous || field.Tag.Get("json") == "-" {
			continue
		}
		twin, name := after.Field(field.Index[0]), at+"."+field.Name
		if isScalar(value.Type()) && !value.IsZero() && twin.IsZero() {
			return name
		}
		lost := lostField(value, twin, name)
		if field.Anonymous && value.Kind() == reflect.Struct && !encodesItself(field.Type) {
			lost = lostInStruct(value, twin, name)
		}
		if lost != "" {
			return lost
		}
	}
	return ""
}

// isScalar is true for the types whose zero value can only come from a zero value.
func isScalar(t reflect.Type) bool {
	return (t.Kind() == reflect.String || t.Kind() >= reflect.Bool && t.Kind() <= reflect.Float64) && !encodesItself(t)
}

func embedsEncoder(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool {
		return f.Anonymous && (encodesItself(f.Type) || slices.ContainsFunc(ownEncodings, f.Type.Implements))
	})
}

// jsonAlteration compares the JSON of a value with that of its decoded copy.
func jsonAlteration(before, after any, at string) *alteration {
	switch before := before.(type) {
	case map[string]any:
		after, _ := after.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(before)) {
			if altered := jsonAlteration(before[name], after[name], at+"."+name); altered != nil {
				return altered
			}
		}
		return nil
	case []any:
		after, _ := after.([]any)
		if len(after) == len(before) {
			return arrayAlteration(before, after, at)
		}
	default:
		if before == after {
			return nil
		}
	}
	_, wasNumber := before.(json.Number)
	number, isNumber := after.(json.Number)
	return &alteration{what: at + " decodes to another value: make UnmarshalJSON the inverse of MarshalJSON", wrong: wasNumber && isNumber && number != "0"}
}

// arrayAlteration allows another order, because a set may encode itself in any.
func arrayAlteration(before, after []any, at string) *alteration {
	sorted := func(elements []any) (texts []string) {
		for _, element := range elements {
			text, _ := json.Marshal(element) // it has been decoded from JSON
			texts = append(texts, string(text))
		}
		slices.Sort(texts)
		return texts
	}
	for i := range before {
		altered := jsonAlteration(before[i], after[i], fmt.Sprintf("%s[%d]", at, i))
		if altered == nil {
			continue
		}
		if slices.Equal(sorted(before), sorted(after)) {
			return nil
		}
		return altered
	}
	return nil
}
