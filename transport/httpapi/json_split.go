package httpapi

import (
	"bytes"
	"encoding/json"
	"iter"
)

// This file splits JSON text that json.Valid has accepted. encoding/json would copy each part, and
// allocate all parts before any can be counted. Package jsontext would reject a whole request for
// one payload that only its own job is to fail of.

const space = " \t\r\n"

// members iterates over the quoted keys and the values of an object, or over the elements of an
// array, whose keys are nil. Other values have no members.
func members(raw []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		if raw[0] != '{' && raw[0] != '[' {
			return
		}
		rest := bytes.TrimLeft(raw[1:len(raw)-1], space)
		for len(rest) > 0 {
			var key, value []byte
			if raw[0] == '{' {
				key, rest = cutValue(rest)
			}
			value, rest = cutValue(rest)
			if !yield(key, value) {
				return
			}
		}
	}
}

// length returns the number of members.
func length(raw []byte) (count int) {
	for range members(raw) {
		count++
	}
	return count
}

// cutValue returns the value at the start of text, and the text from the next value on.
func cutValue(text []byte) (value, rest []byte) {
	end, depth, quoted := 0, 0, false
scan:
	for ; end < len(text); end++ {
		switch c := text[end]; {
		case quoted && c == '\\':
			end++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		case depth == 0 && (c == ',' || c == ':'):
			break scan
		}
	}
	return bytes.TrimRight(text[:end], space), bytes.TrimLeft(text[min(end+1, len(text)):], space)
}

// unquote returns the text of a string, and "" for any other value.
func unquote(raw []byte) (text string) {
	if raw[0] == '"' && bytes.IndexByte(raw, '\\') < 0 {
		return string(raw[1 : len(raw)-1])
	}
	_ = json.Unmarshal(raw, &text) // it leaves text empty
	return text
}
