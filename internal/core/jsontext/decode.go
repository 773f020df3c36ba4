package jsontext

import (
	"encoding/json"
	"unicode/utf8"
)

// Decode parses JSON text, nested at most maxDepth deep, into the types of encoding/json. Numbers
// become json.Number in canonical form, so their exponents are small and converting them to exact
// fractions takes little memory. The last of duplicate keys wins.
func Decode(raw []byte, maxDepth int) (any, error) {
	if !utf8.Valid(raw) {
		return nil, invalidUTF8(raw)
	}
	s := Scanner{src: raw, maxDepth: maxDepth}
	s.space()
	value, err := s.decode(0)
	if err == nil {
		err = s.end()
	}
	return value, err
}

func (s *Scanner) decode(depth int) (any, error) {
	switch c := s.Peek(); {
	case c == '{':
		return s.decodeObject(depth)
	case c == '[':
		return s.decodeArray(depth)
	case c == '"':
		body, escaped, err := s.str()
		return textOf(body, escaped), err
	case c == '-' || '0' <= c && c <= '9':
		n, err := s.number()
		if n.float {
			n.text = appendFloat(nil, n.value)
		}
		return json.Number(n.text), err
	case c == 'n':
		return nil, s.literal()
	default:
		return c == 't', s.literal()
	}
}

func (s *Scanner) decodeObject(depth int) (any, error) {
	if err := s.Enter(depth); err != nil {
		return nil, err
	}
	object := make(map[string]any)
	for first := true; ; first = false {
		key, escaped, ok, err := s.NextMember(first)
		if err != nil || !ok {
			return object, err
		}
		if object[textOf(key, escaped)], err = s.decode(depth + 1); err != nil {
			return nil, err
		}
	}
}

func (s *Scanner) decodeArray(depth int) (any, error) {
	if err := s.Enter(depth); err != nil {
		return nil, err
	}
	array := []any{}
	for first := true; ; first = false {
		ok, err := s.NextElement(first)
		if err != nil || !ok {
			return array, err
		}
		element, err := s.decode(depth + 1)
		if err != nil {
			return nil, err
		}
		array = append(array, element)
	}
}

// textOf returns a string that was scanned, without its escapes.
func textOf(body []byte, escaped bool) string {
	if escaped {
		body = AppendUnescaped(nil, body)
	}
	return string(body)
}
