// Package jsontext scans JSON text and writes it in canonical form (spec 2.2 and 2.3). It attaches
// no meaning to the values.
package jsontext

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// This package has its own scanner for speed. To enforce the limits on depth and numbers, the
// Decoder of encoding/json/jsontext must read token by token, which takes 1.5 to 2 times the
// instructions unless a text is mostly long strings. Its Canonicalize method writes other bytes.

// SyntaxError describes an error in JSON text and its position.
type SyntaxError struct {
	// before is the text before the error.
	before []byte
	what   string
	// TooDeep texts are valid JSON, but not accepted.
	TooDeep bool
}

// Error reports the position as editors do: columns count characters, starting at 1.
func (e *SyntaxError) Error() string {
	line := e.before[bytes.LastIndexByte(e.before, '\n')+1:]
	return fmt.Sprintf("%s at line %d, column %d", e.what, 1+bytes.Count(e.before, []byte{'\n'}), 1+utf8.RuneCount(line))
}

// invalidUTF8 finds the first byte that is not UTF-8.
func invalidUTF8(src []byte) error {
	valid := 0
	for r, size := utf8.DecodeRune(src); r != utf8.RuneError || size > 1; r, size = utf8.DecodeRune(src[valid:]) {
		valid += size
	}
	return &SyntaxError{before: src[:valid], what: "invalid UTF-8"}
}

// Scanner walks through a JSON text. The caller has checked that src is valid
// UTF-8.
type Scanner struct {
	src      []byte
	pos      int
	maxDepth int
	// checked: the text passed Check. Its numbers are skipped unread.
	checked bool
	// otherEscapes: the last string has an escape \/ or \u, which canonical text writes
	// in another way.
	otherEscapes bool
}

// NewScanner returns a scanner at the start of a text that may be nested at most maxDepth deep.
func NewScanner(src []byte, maxDepth int) *Scanner { return &Scanner{src: src, maxDepth: maxDepth} }

func (s *Scanner) fail(what string) error { return &SyntaxError{before: s.src[:s.pos], what: what} }

// expected returns a syntax error, with a hint for common typos.
func (s *Scanner) expected(what string) error {
	next := s.Peek()
	switch {
	case (next == '}' || next == ']') && bytes.HasSuffix(bytes.TrimRight(s.src[:s.pos], " \t\r\n"), []byte{','}):
		return s.fail("trailing comma before '" + string(next) + "'")
	case next == '\'' || 'a' <= next|0x20 && next|0x20 <= 'z':
		what += " (strings need double quotes)"
	}
	return s.fail("expected " + what)
}

// Peek returns the next byte, or 0 at the end. A NUL byte in the text is
// invalid anyway.
func (s *Scanner) Peek() byte {
	if s.pos < len(s.src) {
		return s.src[s.pos]
	}
	return 0
}

func (s *Scanner) space() {
	for s.pos < len(s.src) {
		switch s.src[s.pos] {
		case ' ', '\t', '\n', '\r':
			s.pos++
		default:
			return
		}
	}
}

// end checks that only white space is left.
func (s *Scanner) end() error {
	s.space()
	if s.pos < len(s.src) {
		return s.fail("unexpected text after the value")
	}
	return nil
}

// Enter skips an opening bracket; depth is the number of open ones.
func (s *Scanner) Enter(depth int) error {
	if depth >= s.maxDepth {
		return &SyntaxError{before: s.src[:s.pos], what: fmt.Sprintf("nesting over %d levels", s.maxDepth), TooDeep: true}
	}
	s.pos++
	return nil
}

// NextMember goes to the next value of an object and returns the text between
// the quotes of its key. At the closing brace it skips that, and ok is false.
func (s *Scanner) NextMember(first bool) (key []byte, escaped, ok bool, err error) {
	s.space()
	switch c := s.Peek(); {
	case c == '}':
		s.pos++
		return nil, false, false, nil
	case first:
	case c == ',':
		s.pos++
		s.space()
	default:
		return nil, false, false, s.fail("expected ',' or '}'")
	}
	if s.Peek() != '"' {
		return nil, false, false, s.expected("a quoted key")
	}
	if key, escaped, err = s.str(); err != nil {
		return nil, false, false, err
	}
	s.space()
	if s.Peek() != ':' {
		return nil, false, false, s.fail("expected ':'")
	}
	s.pos++
	s.space()
	return key, escaped, true, nil
}

// NextElement goes to the next value of an array. At the closing bracket it
// skips that and returns false.
func (s *Scanner) NextElement(first bool) (bool, error) {
	s.space()
	switch c := s.Peek(); {
	case c == ']':
		s.pos++
		return false, nil
	case first:
		return true, nil
	case c == ',':
		s.pos++
		s.space()
		return true, nil
	default:
		return false, s.fail("expected ',' or ']'")
	}
}

// str skips a string and returns the text between its quotes, and whether it
// has escapes.
func (s *Scanner) str() (body []byte, escaped bool, err error) {
	s.pos++
	s.otherEscapes = false
	start := s.pos
	for s.pos < len(s.src) {
		switch c := s.src[s.pos]; {
		case c == '"':
			body = s.src[start:s.pos]
			s.pos++
			return body, escaped, nil
		case c == '\\':
			escaped = true
			if err := s.escape(); err != nil {
				return nil, false, err
			}
		case c < 0x20:
			return nil, false, s.fail("unescaped control character in a string")
		default:
			s.pos++
		}
	}
	return nil, false, s.fail("unfinished string")
}

// escape skips an escape, or a pair of surrogate escapes.
func (s *Scanner) escape() error {
	if s.pos+1 >= len(s.src) {
		return s.fail("unfinished string")
	}
	next := s.src[s.pos+1]
	s.otherEscapes = s.otherEscapes || next == '/' || next == 'u'
	switch next {
	case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
		s.pos += 2
		return nil
	case 'u':
	default:
		return s.fail("unknown escape")
	}
	unit, ok := hexUnit(s.src[s.pos:])
	if !ok {
		return s.fail("malformed \\u escape")
	}
	if !utf16.IsSurrogate(unit) {
		s.pos += 6
		return nil
	}
	low, ok := hexUnit(s.src[s.pos+6:])
	if !ok || utf16.DecodeRune(unit, low) == utf8.RuneError {
		return s.fail("lone surrogate escape")
	}
	s.pos += 12
	return nil
}

// hexUnit reads a \uXXXX at the beginning of text.
func hexUnit(text []byte) (rune, bool) {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	var unit rune
	for _, c := range text[2:6] {
		switch {
		case '0' <= c && c <= '9':
			c -= '0'
		case 'a' <= c && c <= 'f':
			c -= 'a' - 10
		case 'A' <= c && c <= 'F':
			c -= 'A' - 10
		default:
			return 0, false
		}
		unit = unit<<4 | rune(c)
	}
	return unit, true
}

// nextRune decodes the first character of a string that was scanned, and
// returns its length in the text.
func nextRune(body []byte) (rune, int) {
	if body[0] != '\\' {
		return utf8.DecodeRune(body)
	}
	switch c := body[1]; c {
	case 'b':
		return '\b', 2
	case 'f':
		return '\f', 2
	case 'n':
		return '\n', 2
	case 'r':
		return '\r', 2
	case 't':
		return '\t', 2
	case 'u':
	default:
		return rune(c), 2
	}
	unit, _ := hexUnit(body)
	if !utf16.IsSurrogate(unit) {
		return unit, 6
	}
	low, _ := hexUnit(body[6:])
	return utf16.DecodeRune(unit, low), 12
}

// AppendUnescaped appends a string that was scanned, without its escapes.
func AppendUnescaped(dst, body []byte) []byte {
	for len(body) > 0 {
		r, size := nextRune(body)
		dst = utf8.AppendRune(dst, r)
		body = body[size:]
	}
	return dst
}

// number is a scanned number. Numbers that are not 64-bit integers are floats (spec 2.2), and only
// those have a value.
type number struct {
	text  []byte
	float bool
	value float64
}

func (s *Scanner) digits() int {
	start := s.pos
	for s.pos < len(s.src) && '0' <= s.src[s.pos] && s.src[s.pos] <= '9' {
		s.pos++
	}
	return s.pos - start
}

func (s *Scanner) number() (number, error) {
	start, negative, float := s.pos, s.Peek() == '-', false
	if negative {
		s.pos++
	}
	whole := s.pos
	leadingZero := s.Peek() == '0'
	if count := s.digits(); count == 0 || leadingZero && count > 1 {
		return number{}, s.fail("malformed number")
	}
	magnitude := s.src[whole:s.pos]
	if s.Peek() == '.' {
		float = true
		s.pos++
		if s.digits() == 0 {
			return number{}, s.fail("malformed number")
		}
	}
	if c := s.Peek(); c == 'e' || c == 'E' {
		float = true
		s.pos++
		if c := s.Peek(); c == '+' || c == '-' {
			s.pos++
		}
		if s.digits() == 0 {
			return number{}, s.fail("malformed number")
		}
	}
	text := s.src[start:s.pos]
	if !float && fitsInteger(magnitude, negative) {
		return number{text: text}, nil
	}
	value, err := strconv.ParseFloat(string(text), 64)
	if err != nil || math.IsInf(value, 0) {
		return number{}, &SyntaxError{before: s.src[:start], what: "number is not finite"}
	}
	return number{text: text, float: true, value: value}, nil
}

// fitsInteger reports whether the digits fit a uint64, or an int64 if negative. -0 does not: it is
// a float.
func fitsInteger(magnitude []byte, negative bool) bool {
	limit := "18446744073709551615"
	if negative {
		limit = "9223372036854775808"
		if string(magnitude) == "0" {
			return false
		}
	}
	if len(magnitude) != len(limit) {
		return len(magnitude) < len(limit)
	}
	return string(magnitude) <= limit
}

// literal skips null, true or false.
func (s *Scanner) literal() error {
	for _, word := range [...]string{"null", "true", "false"} {
		if end := s.pos + len(word); end <= len(s.src) && string(s.src[s.pos:end]) == word {
			s.pos = end
			return nil
		}
	}
	return s.expected("a value")
}

// Value skips and checks a value in the outermost object or array, and returns
// its text.
func (s *Scanner) Value() ([]byte, error) {
	start := s.pos
	err := s.skip(1)
	return s.src[start:s.pos:s.pos], err
}

// skip skips and checks a value; depth is the number of open brackets.
func (s *Scanner) skip(depth int) error {
	switch c := s.Peek(); {
	case c == '{':
		if err := s.Enter(depth); err != nil {
			return err
		}
		for first := true; ; first = false {
			_, _, ok, err := s.NextMember(first)
			if err != nil || !ok {
				return err
			}
			if err := s.skip(depth + 1); err != nil {
				return err
			}
		}
	case c == '[':
		if err := s.Enter(depth); err != nil {
			return err
		}
		for first := true; ; first = false {
			ok, err := s.NextElement(first)
			if err != nil || !ok {
				return err
			}
			if err := s.skip(depth + 1); err != nil {
				return err
			}
		}
	case c == '"':
		_, _, err := s.str()
		return err
	case c == '-' || '0' <= c && c <= '9':
		if s.checked {
			for s.pos < len(s.src) && strings.IndexByte("+-.0123456789Ee", s.src[s.pos]) >= 0 {
				s.pos++
			}
			return nil
		}
		_, err := s.number()
		return err
	default:
		return s.literal()
	}
}

// Check checks a JSON text: UTF-8, grammar, depth, finite numbers.
func Check(raw []byte, maxDepth int) error {
	if !utf8.Valid(raw) {
		return invalidUTF8(raw)
	}
	s := Scanner{src: raw, maxDepth: maxDepth}
	s.space()
	if err := s.skip(0); err != nil {
		return err
	}
	return s.end()
}
