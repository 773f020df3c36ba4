package jsontext

import (
	"bytes"
	"math"
	"strconv"
)

// Absent reports whether a value is missing or null.
func Absent(value []byte) bool {
	return len(value) == 0 || string(bytes.Trim(value, " \t\r\n")) == "null"
}

// First returns the first byte after white space, which identifies the type of a value, or 0.
func First(value []byte) byte {
	s := Scanner{src: value}
	s.space()
	return s.Peek()
}

// Unquote decodes a JSON string; ok is false for other values. The value must have passed [Check].
func Unquote(value []byte) (text string, ok bool) {
	s := Scanner{src: value}
	s.space()
	if s.Peek() != '"' {
		return "", false
	}
	body, escaped, err := s.str()
	return textOf(body, escaped), err == nil
}

// Truthy is false for null, false and empty strings, arrays and objects, and
// true for everything else, also for 0.
func Truthy(value []byte) bool {
	s := Scanner{src: value}
	s.space()
	switch s.Peek() {
	case 'n', 'f':
		return false
	case '"':
		s.pos++
		return s.Peek() != '"'
	case '[':
		s.pos++
		s.space()
		return s.Peek() != ']'
	case '{':
		s.pos++
		s.space()
		return s.Peek() != '}'
	default:
		return true
	}
}

// Child returns the field with the given name or the element with the given index, or nil. The
// value must have passed [Check].
func Child(value []byte, token string) []byte {
	s := Scanner{src: value, maxDepth: math.MaxInt, checked: true}
	s.space()
	switch s.Peek() {
	case '{':
		return s.findMember(token)
	case '[':
		index, ok := elementIndex(token)
		if !ok {
			return nil
		}
		return s.findElement(index)
	default:
		return nil
	}
}

// findMember returns the last field with the given name.
func (s *Scanner) findMember(name string) []byte {
	var found []byte
	if s.Enter(0) != nil {
		return nil
	}
	for first := true; ; first = false {
		key, escaped, ok, err := s.NextMember(first)
		if err != nil {
			return nil
		}
		if !ok {
			return found
		}
		if escaped {
			key = AppendUnescaped(nil, key)
		}
		start := s.pos
		if s.skip(1) != nil {
			return nil
		}
		if string(key) == name {
			found = s.src[start:s.pos:s.pos]
		}
	}
}

func (s *Scanner) findElement(index uint64) []byte {
	if s.Enter(0) != nil {
		return nil
	}
	for i := uint64(0); ; i++ {
		ok, err := s.NextElement(i == 0)
		if err != nil || !ok {
			return nil
		}
		start := s.pos
		if s.skip(1) != nil {
			return nil
		}
		if i == index {
			return s.src[start:s.pos:s.pos]
		}
	}
}

// elementIndex reads an index without sign or leading zeros.
func elementIndex(token string) (uint64, bool) {
	if len(token) > 1 && token[0] == '0' {
		return 0, false
	}
	index, err := strconv.ParseUint(token, 10, 64)
	return index, err == nil
}
