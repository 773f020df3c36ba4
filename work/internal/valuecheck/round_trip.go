package valuecheck

import (
	"encoding/json"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file checks that the result of a step, or an input that a job passes to its own kind, decodes
// to what was encoded. Spec 9.3.

// Alteration is how a value changes on its way through JSON.
type Alteration struct {
	What string
	// Doubtful means that the type may intend it, so that the job gets only a warning.
	Doubtful bool
}

// AlterationOfInput assumes that the handler decodes into the type that input has. If it passes on its
// own input, an UnmarshalJSON that converts a value would otherwise do so again.
func AlterationOfInput(input any) *Alteration {
	if input == nil {
		return nil
	}
	text, err := journal.Marshal(input)
	if err != nil {
		return nil
	}
	return AlterationOf("input", input, reflect.TypeOf(input), text)
}

// AlterationOf returns nil if value, which was encoded as text, comes back as documented. It also does
// so if text does not decode at all, which the step reports once the result is safe.
func AlterationOf(name string, value any, declared reflect.Type, text registry.JSON) *Alteration {
	defer func() { _ = recover() }() // likewise if its UnmarshalJSON panics
	if at := BadTextIn(value, text, name); at != "" {
		return &Alteration{What: at + " is not valid UTF-8: use []byte for binary data"}
	}
	if value == nil || !TraitsOf(declared).mayAlter {
		return nil
	}
	decoded, err := decodeAs(declared, text)
	if err != nil {
		return nil
	}
	original := reflect.New(declared).Elem() // which has the methods of a pointer too
	original.Set(reflect.ValueOf(value))
	found := changeBetween(original, decoded)
	if found == nil {
		return nil
	}
	return &Alteration{What: name + found.At + " " + found.Problem, Doubtful: !found.Certain}
}

func decodeAs(t reflect.Type, text registry.JSON) (reflect.Value, error) {
	target := reflect.New(t)
	err := DecodeExactly(text, target.Interface())
	return target.Elem(), err
}

// mayAlter reports whether encoding/json could change a value of this type, apart from its elements.
func mayAlter(t reflect.Type) bool {
	if isRawJSON(t) {
		return false
	}
	if encodesItself(t) || t.Kind() != reflect.Struct {
		return encodesItself(t) || t.Kind() == reflect.Interface
	}
	names := make(map[string]bool)
	for field := range t.Fields() {
		name := jsonName(field)
		if field.Anonymous || !field.IsExported() || name != "" && names[name] {
			return true
		}
		names[name] = true
	}
	return false
}

func isRawJSON(t reflect.Type) bool {
	return t == reflect.TypeFor[json.RawMessage]() || t == reflect.TypeFor[registry.JSON]()
}
