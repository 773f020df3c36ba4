package rules

import (
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// Selectors work on the text of the payload, and decode only the selected value.
// Spec 4.3.

// evaluation evaluates selectors on the text of a Payload.
type evaluation struct {
	payload registry.JSON
	work    *Work
}

func (e evaluation) value(s *registry.Selector) (registry.JSON, error) {
	switch s.Kind {
	case registry.SelectPayload:
		return e.payload, nil
	case registry.SelectPointer:
		value := e.lookup(s.Text)
		if err := e.work.Err(); err != nil {
			return nil, err
		} else if value == nil {
			return nil, registry.Errorf(registry.CodePayloadRejected, registry.Fields{}, "payload pointer `%s` did not match", s.Text)
		}
		return value, nil
	case registry.SelectConst:
		return s.Const, nil
	case registry.SelectTemplate:
		text, err := e.expand(s)
		if err != nil {
			return nil, err
		}
		return jsontext.AppendString(nil, text), nil
	case registry.SelectPresent:
		return strconv.AppendBool(nil, e.lookup(s.Text) != nil), e.work.Err()
	default:
		return nil, registry.Errorf(registry.CodePayloadRejected, registry.Fields{}, "unknown selector kind %q", s.Kind)
	}
}

// text limits the text to MaxMaterialisedBytes.
func (e evaluation) text(field string, s *registry.Selector) (string, error) {
	var text string
	var err error
	if s.Kind == registry.SelectTemplate {
		text, err = e.expand(s)
	} else {
		var value registry.JSON
		if value, err = e.value(s); err == nil {
			text, err = e.textOf(value)
		}
	}
	if err == nil && len(text) > registry.MaxMaterialisedBytes {
		err = tooLarge(field, "bytes", registry.MaxMaterialisedBytes, len(text))
	}
	return text, err
}

// expand replaces each {name} of a template, one field after the other. A value
// may contain the {name} of a later field, so the text could double with each
// field. Therefore the size is checked before each replacement.
func (e evaluation) expand(s *registry.Selector) (string, error) {
	text := s.Text
	for _, field := range s.SortedFields() {
		value, err := e.text("template", &field.Selector)
		if err != nil {
			return "", err
		}
		if !e.work.Spend(len(text) / 4) {
			return "", e.work.Err()
		}
		placeholder := "{" + field.Name + "}"
		count := strings.Count(text, placeholder)
		if count == 0 {
			continue
		}
		// At most 2^20 placeholders and values of 2^20 bytes: no overflow.
		if size := len(text) + count*(len(value)-len(placeholder)); size > registry.MaxMaterialisedBytes {
			return "", tooLarge("template", "bytes", registry.MaxMaterialisedBytes, size)
		}
		if !e.work.Spend(len(text) + count*len(value)/16) {
			return "", e.work.Err()
		}
		text = strings.ReplaceAll(text, placeholder, value)
	}
	if len(text) > registry.MaxMaterialisedBytes {
		return "", tooLarge("template", "bytes", registry.MaxMaterialisedBytes, len(text))
	}
	return text, nil
}

// textOf returns a string as it is, and the canonical text of any other value.
func (e evaluation) textOf(value registry.JSON) (string, error) {
	isString := jsontext.First(value) == '"'
	steps := 2 * len(value)
	if isString {
		steps = len(value) / 4
	}
	if !e.work.Spend(steps) {
		return "", e.work.Err()
	}
	if isString {
		text, _ := jsontext.Unquote(value)
		return text, nil
	}
	text, err := registry.CanonicalJSON(value)
	return string(text), err
}

// lookup returns the value at a JSON pointer. It returns nil if there is none or the CPU budget is
// exhausted.
func (e evaluation) lookup(pointer string) registry.JSON {
	value := e.payload
	if pointer == "" {
		return value
	}
	if pointer[0] != '/' {
		return nil
	}
	for _, token := range strings.Split(pointer[1:], "/") {
		if !e.work.Spend(1 + len(value)/3) {
			return nil
		}
		token = strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~")
		if value = jsontext.Child(value, token); value == nil {
			return nil
		}
	}
	return value
}
