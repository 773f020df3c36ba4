package work

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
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
	decoded, again, err := roundTrip(declared, text)
	if err != nil {
		return nil
	}
	original := reflect.New(declared).Elem() // which has the methods of a pointer too
	original.Set(reflect.ValueOf(value))
	c := comparison{stable: bytes.Equal(again, text)}
	at, differs := c.compare(original, decoded, nil)
	if !differs {
		return nil
	}
	// A conversion that is applied twice keeps changing a number, unlike one that rounds or limits it.
	_, third, err := roundTrip(declared, again)
	return &alteration{
		what:  "result" + at + " decodes to another value: make UnmarshalJSON undo MarshalJSON, and give each field and embedded type a JSON name of its own",
		wrong: c.numberChanged && err == nil && !bytes.Equal(third, again),
	}
}

// roundTrip decodes a value, and encodes it again.
func roundTrip(t reflect.Type, text registry.JSON) (decoded reflect.Value, again registry.JSON, err error) {
	target := reflect.New(t)
	if err = decodeExactly(text, target.Interface()); err == nil {
		again, err = journal.Marshal(target.Elem().Interface())
	}
	return target.Elem(), again, err
}

// mayAlter reports whether encoding/json could change a value of this type, apart from its elements.
func mayAlter(t reflect.Type) bool {
	if t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[json.RawMessage]() || t == reflect.TypeFor[registry.JSON]() {
		return false
	}
	if encodesItself(t) || t.Kind() != reflect.Struct {
		return encodesItself(t)
	}
	names := make(map[string]bool)
	for field := range t.Fields() {
		name := jsonName(field)
		if field.Anonymous || name != "" && names[name] {
			return true
		}
		names[name] = true
	}
	return false
}
