package work

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file checks that the result of a step, or an input that a job passes to its own kind, decodes
// to what was encoded. Spec 9.3.

// alteration is how a value changes on its way through JSON.
type alteration struct {
	what string
	// wrong means that it fails even a job without a version. Otherwise the handler may not use what is lost.
	wrong bool
	// doubtful means that the type may intend it, so that even a strict job gets only a warning.
	doubtful bool
}

// encodeResult returns an error if a result must not be stored, and warns if it loses something.
func (c *call) encodeResult(s *stepRun, value any, declared reflect.Type) (text registry.JSON, err error) {
	var altered *alteration
	c.run.journal.unlocked(func() {
		if text, err = journal.Marshal(value); err == nil {
			altered = alterationOf("result", value, declared, text)
		}
	})
	if altered == nil {
		return text, err
	}
	if !s.transactional {
		altered.wrong = false // 0.3.0 has accepted such a result, but had no SQL steps
	}
	if err := c.tolerate(fmt.Sprintf("the result of step %q", s.path), altered); err != nil {
		return nil, err
	}
	return text, nil
}

// tolerate warns of an alteration, if there is one, or returns an error if that is not enough.
func (p *pass) tolerate(subject string, altered *alteration) error {
	switch {
	case altered == nil:
		return nil
	case altered.wrong || rules.Strict(&p.run.process) && !altered.doubtful:
		return errors.New(altered.what)
	}
	p.run.warn(journal.WarningValueChanged, fmt.Sprintf("%s changes when it is stored: %s", subject, altered.what))
	return nil
}

// alterationOfInput assumes that the handler decodes into the type that input has. If it passes on its
// own input, an UnmarshalJSON that converts a value would otherwise do so again.
func alterationOfInput(input any) *alteration {
	if input == nil {
		return nil
	}
	text, err := journal.Marshal(input)
	if err != nil {
		return nil
	}
	return alterationOf("input", input, reflect.TypeOf(input), text)
}

// alterationOf returns nil if value, which was encoded as text, comes back as documented. It also does
// so if text does not decode at all, which the step reports once the result is safe.
func alterationOf(name string, value any, declared reflect.Type, text registry.JSON) *alteration {
	defer func() { _ = recover() }() // likewise if its UnmarshalJSON panics
	if altered := alterationOfText(name, value, text); altered != nil {
		return altered
	}
	if value == nil || !traitsOf(declared).mayAlter {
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
	return &alteration{
		what:     name + found.at + " " + found.problem,
		wrong:    found.ofNumber && keepsChanging(decoded),
		doubtful: !found.certain,
	}
}

func alterationOfText(name string, value any, text registry.JSON) *alteration {
	if at := badTextIn(value, text, name); at != "" {
		return &alteration{what: at + " is not valid UTF-8: use []byte for binary data"}
	}
	return nil
}

// keepsChanging reports whether a conversion is applied twice. One that rounds or limits a number
// changes nothing in a second round trip.
func keepsChanging(decoded reflect.Value) bool {
	again, err := decodeAs(decoded.Type(), jsonOf(decoded))
	if err != nil {
		return false
	}
	found := changeBetween(decoded, again)
	return found != nil && found.ofNumber
}

func decodeAs(t reflect.Type, text registry.JSON) (reflect.Value, error) {
	target := reflect.New(t)
	err := decodeExactly(text, target.Interface())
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
