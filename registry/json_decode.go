package registry

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// maxDocumentDepth bounds the nesting of a document: that of free JSON, and of
// our forms around it.
const maxDocumentDepth = MaxJSONDepth + 64

// maxStrictMembers bounds the objects and arrays of a strict document, other than its free JSON. No
// valid request comes near it, and each member takes ten times its size once it is decoded.
const maxStrictMembers = 4096

// formError says which member of a document is wrong.
type formError struct {
	path string
	what string
	// tooLarge selects the error code TooLarge instead of InvalidArgument.
	tooLarge bool
}

func (e *formError) Error() string {
	if e.path == "" {
		return e.what
	}
	return e.path + ": " + e.what
}

func badForm(what string) error { return &formError{what: what} }

// checkCount returns an error if an object or array with count members may not have another.
func (in source) checkCount(count int) error {
	if in.strict && count >= maxStrictMembers {
		return &formError{what: "has more than " + strconv.Itoa(maxStrictMembers) + " entries", tooLarge: true}
	}
	return nil
}

// inMember adds a member's name or index to the front of an error's path.
func inMember(step string, err error) error {
	inner, ok := err.(*formError)
	if !ok {
		inner = &formError{what: err.Error()}
	}
	path := step
	switch {
	case inner.path != "" && inner.path[0] == '[':
		path += inner.path
	case inner.path != "":
		path += "." + inner.path
	}
	return &formError{path: path, what: inner.what, tooLarge: inner.tooLarge}
}

// source is valid JSON text, and how to read it.
type source struct {
	text []byte
	// strict refuses unknown members.
	strict bool
}

// reader decodes a value of T. The result may share memory with the text.
type reader[T any] func(in source) (T, error)

// decode reads a whole document. The result shares memory with the text.
func decode[T any](in source, read reader[T]) (T, error) {
	var zero T
	if err := jsontext.Check(in.text, maxDocumentDepth); err != nil {
		return zero, refuseJSON("", err)
	}
	in.text = bytes.TrimSpace(in.text)
	value, err := read(in)
	if err != nil {
		refusal := Errorf(CodeInvalidArgument, Fields{}, "%v", err)
		if form, ok := err.(*formError); ok {
			refusal.Fields.Field = form.path
			if form.tooLarge {
				refusal.Code = CodeTooLarge
			}
		}
		return zero, refusal
	}
	return value, nil
}

// unmarshal copies the text first, because the caller may reuse its buffer.
func unmarshal[T any](dst *T, in source, read reader[T]) error {
	in.text = bytes.Clone(in.text)
	value, err := decode(in, read)
	if err == nil {
		*dst = value
	}
	return err
}

// UnmarshalStrict is like UnmarshalJSON for the types in this package that have their own JSON
// encoding, but returns InvalidArgument for an unknown field, which is either a typo or a feature
// of a newer version. An unknown field is tolerated only if its value is empty: null, 0, "", [] or
// {}. It returns TooLarge for thousands of fields or elements, except in free JSON.
func UnmarshalStrict(text []byte, into json.Unmarshaler) error {
	form, ok := into.(interface{ read(in source) error })
	if !ok {
		return into.UnmarshalJSON(text)
	}
	return form.read(source{text: text, strict: true})
}

// object is a JSON object with its members split. The last of members with the
// same name counts, and unknown names are ignored unless the source is strict. The
// first error is kept.
type object struct {
	members []rawMember
	strict  bool
	err     error
}

type rawMember struct {
	name  string
	value []byte
	// known: the form has this member.
	known bool
}

func readObject(in source) *object {
	o := &object{strict: in.strict}
	s := jsontext.NewScanner(in.text, maxDocumentDepth)
	if s.Peek() != '{' {
		o.err = badForm("expected an object")
		return o
	}
	o.err = s.Enter(0)
	for first := true; o.err == nil; first = false {
		key, escaped, ok, err := s.NextMember(first)
		if err != nil || !ok {
			o.err = err
			break
		}
		if o.err = in.checkCount(len(o.members)); o.err != nil {
			break
		}
		if escaped {
			key = jsontext.AppendUnescaped(nil, key)
		}
		var value []byte
		value, o.err = s.Value()
		o.members = append(o.members, rawMember{name: string(key), value: value})
	}
	return o
}

func (o *object) fail(name string, err error) {
	if o.err == nil {
		o.err = inMember(name, err)
	}
}

// done returns the first error. It comes after all members were read: Go does not
// say whether a field in a return statement is read before or after the calls in it.
func (o *object) done() error {
	if o.strict {
		for _, m := range o.members {
			if !m.known && !slices.Contains(withoutContent, string(m.value)) {
				o.fail(m.name, badForm("unknown field: check the spelling"))
			}
		}
	}
	return o.err
}

// withoutContent are the values with which an unknown member passes.
var withoutContent = []string{"null", "0", "{}", "[]", `""`}

// get returns nil if there is no such member.
func (o *object) get(name string) (value []byte) {
	for i := range o.members {
		if m := &o.members[i]; m.name == name {
			m.known, value = true, m.value
		}
	}
	return value
}

// each visits all members of an object whose names are free.
func (o *object) each(visit func(name string, value []byte)) {
	for i := range o.members {
		o.members[i].known = true
		visit(o.members[i].name, o.members[i].value)
	}
}

func required[T any](o *object, name string, read reader[T]) T {
	var zero T
	raw := o.get(name)
	if raw == nil {
		o.fail(name, badForm("is missing"))
		return zero
	}
	return readAt(o, name, raw, read)
}

// orDefault reads a member with a default. null does not stand for the default.
func orDefault[T any](o *object, name string, def T, read reader[T]) T {
	raw := o.get(name)
	if raw == nil {
		return def
	}
	return readAt(o, name, raw, read)
}

// optional returns nil if the member is absent or null.
func optional[T any](o *object, name string, read reader[T]) *T {
	raw := o.optFree(name)
	if raw == nil {
		return nil
	}
	return new(readAt(o, name, raw, read))
}

// optionalOr reads a member that may be absent or null, which both stand for the
// default.
func optionalOr[T any](o *object, name string, def T, read reader[T]) T {
	if value := optional(o, name, read); value != nil {
		return *value
	}
	return def
}

func readAt[T any](o *object, name string, raw []byte, read reader[T]) T {
	value, err := read(source{raw, o.strict})
	if err != nil {
		o.fail(name, err)
	}
	return value
}

func (o *object) str(name string) string     { return required(o, name, readString) }
func (o *object) optStr(name string) *string { return optional(o, name, readString) }
func (o *object) u64(name string) uint64     { return required(o, name, readU64) }
func (o *object) u32(name string) uint32     { return required(o, name, readU32) }

func (o *object) free(name string) JSON { return required(o, name, readFree) }

// optText reads a text that is "" if the member is absent or null.
func (o *object) optText(name string) string { return optionalOr(o, name, "", readString) }

func (o *object) optU64(name string) uint64 { return orDefault(o, name, 0, readU64) }

func (o *object) optU32(name string) uint32 { return orDefault(o, name, 0, readU32) }

func (o *object) optBool(name string) bool { return orDefault(o, name, false, readBool) }

// freeOrNull reads a member of free JSON with the default null.
func (o *object) freeOrNull(name string) JSON {
	return orDefault(o, name, JSON("null"), readFree)
}

// optFree reads an optional member of free JSON. null counts as absent.
func (o *object) optFree(name string) JSON {
	value := o.get(name)
	if string(value) == "null" {
		return nil
	}
	return value
}

func readFree(in source) (JSON, error) { return in.text, nil }

func readString(in source) (string, error) {
	raw := in.text
	if raw[0] != '"' {
		return "", badForm("expected a string")
	}
	body := raw[1 : len(raw)-1]
	if bytes.IndexByte(body, '\\') >= 0 {
		body = jsontext.AppendUnescaped(nil, body)
	}
	return string(body), nil
}

func readBool(in source) (bool, error) {
	if text := string(in.text); text == "true" || text == "false" {
		return text == "true", nil
	}
	return false, badForm("expected true or false")
}

func readU64(in source) (uint64, error) { return readUint(in, 64) }

func readU32(in source) (uint32, error) {
	value, err := readUint(in, 32)
	return uint32(value), err
}

func readU8(in source) (uint8, error) {
	value, err := readUint(in, 8)
	return uint8(value), err
}

func readUint(in source, bits int) (uint64, error) {
	// ParseUint refuses signs, points and exponents, the scanner leading zeros.
	value, err := strconv.ParseUint(string(in.text), 10, bits)
	if err != nil {
		return 0, badForm("expected an integer from 0 to " + strconv.FormatUint(math.MaxUint64>>(64-bits), 10))
	}
	return value, nil
}

func readWord[T any, P interface {
	*T
	encoding.TextUnmarshaler
}](in source) (T, error) {
	var value T
	text, err := readString(in)
	if err == nil {
		err = P(&value).UnmarshalText([]byte(text))
	}
	return value, err
}

// oneOf reads a string that must be one of the words.
func oneOf(words ...string) reader[string] {
	return func(in source) (string, error) {
		text, err := readString(in)
		if err == nil && !slices.Contains(words, text) {
			err = badForm("unknown value " + strconv.Quote(text) + ", expected one of " + strings.Join(words, ", "))
		}
		return text, err
	}
}

// listOf reads an array. An empty one becomes a nil slice.
func listOf[T any](read reader[T]) reader[[]T] {
	return func(in source) ([]T, error) {
		s := jsontext.NewScanner(in.text, maxDocumentDepth)
		if s.Peek() != '[' {
			return nil, badForm("expected an array")
		}
		if err := s.Enter(0); err != nil {
			return nil, err
		}
		var values []T
		for first := true; ; first = false {
			ok, err := s.NextElement(first)
			if err != nil || !ok {
				return values, err
			}
			text, err := s.Value()
			if err = cmp.Or(err, in.checkCount(len(values))); err != nil {
				return nil, err
			}
			value, err := read(source{text, in.strict})
			if err != nil {
				return nil, inMember("["+strconv.Itoa(len(values))+"]", err)
			}
			values = append(values, value)
		}
	}
}
