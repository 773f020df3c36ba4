package registry

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// encodable is a type with a JSON form of its own.
type encodable interface {
	encode(e *encoder)
}

// encoder writes the JSON forms of spec 3: members in the order of declaration,
// without white space. Free JSON is copied as it is, or as its canonical text
// if the result is to be hashed. The first error is kept.
type encoder struct {
	buf       []byte
	canonical bool
	// foldZero writes -0.0 as 0.0, because the two are equal.
	foldZero bool
	err      error
}

func (e *encoder) fail(format string, args ...any) {
	if e.err == nil {
		e.err = Errorf(CodeInvalidArgument, Fields{}, format, args...)
	}
}

func (e *encoder) open(bracket byte)  { e.buf = append(e.buf, bracket) }
func (e *encoder) close(bracket byte) { e.buf = append(e.buf, bracket) }

// next writes a comma, unless an opening bracket comes before.
func (e *encoder) next() {
	if last := e.buf[len(e.buf)-1]; last != '{' && last != '[' {
		e.buf = append(e.buf, ',')
	}
}

// key begins a member. The names need no escapes.
func (e *encoder) key(name string) {
	e.next()
	e.buf = append(e.buf, '"')
	e.buf = append(e.buf, name...)
	e.buf = append(e.buf, '"', ':')
}

// openObject begins a member whose value is an object.
func (e *encoder) openObject(name string) {
	e.key(name)
	e.open('{')
}

// freeKey begins a member whose name may need escapes.
func (e *encoder) freeKey(name string) {
	e.next()
	e.string(name)
	e.buf = append(e.buf, ':')
}

func (e *encoder) string(s string) {
	if !utf8.ValidString(s) {
		e.fail("a string is not valid UTF-8")
	}
	e.buf = jsontext.AppendString(e.buf, s)
}

func (e *encoder) str(name, value string) {
	e.key(name)
	e.string(value)
}

func (e *encoder) word(name string, value Word) {
	if !value.Known() {
		e.fail("%s %q is not known", name, value)
	}
	e.str(name, value.String())
}

func (e *encoder) optStr(name string, value *string) {
	if value != nil {
		e.str(name, *value)
	}
}

func (e *encoder) u64(name string, value uint64) {
	e.key(name)
	e.buf = strconv.AppendUint(e.buf, value, 10)
}

// optU64 writes a number that is not 0.
func (e *encoder) optU64(name string, value uint64) {
	if value != 0 {
		e.u64(name, value)
	}
}

// optBool writes a value that is true.
func (e *encoder) optBool(name string, value bool) {
	if value {
		e.key(name)
		e.buf = append(e.buf, "true"...)
	}
}

func (e *encoder) raw(value JSON) {
	if !e.canonical {
		e.buf = append(e.buf, value...)
		return
	}
	out, err := jsontext.Append(e.buf, value, MaxJSONDepth, e.foldZero)
	if err != nil && e.err == nil {
		e.err = refuseJSON("", err)
	}
	e.buf = out
}

func (e *encoder) free(name string, value JSON) {
	if len(value) == 0 {
		e.fail("%s is missing", name)
	}
	e.key(name)
	e.raw(value)
}

// freeOrNull writes a member of free JSON with the default null.
func (e *encoder) freeOrNull(name string, value JSON) {
	if len(value) == 0 {
		value = JSON("null")
	}
	e.free(name, value)
}

// optFree leaves the member out if it is absent or null. Both read as absent,
// and one value must not have two hashes.
func (e *encoder) optFree(name string, value JSON) {
	if !jsontext.Absent(value) {
		e.free(name, value)
	}
}

func (e *encoder) object(name string, value encodable) {
	e.key(name)
	value.encode(e)
}

// unlessEmpty writes a member, unless it would be {}.
func (e *encoder) unlessEmpty(name string, value encodable) {
	before := len(e.buf)
	e.key(name)
	start := len(e.buf)
	value.encode(e)
	if string(e.buf[start:]) == "{}" {
		e.buf = e.buf[:before]
	}
}

func encodeOptional[T encodable](e *encoder, name string, value *T) {
	if value != nil {
		e.object(name, *value)
	}
}

func encodeList[T encodable](e *encoder, name string, values []T) {
	e.key(name)
	e.open('[')
	for _, value := range values {
		e.next()
		value.encode(e)
	}
	e.close(']')
}

func encodeStrings(e *encoder, name string, values []string) {
	e.key(name)
	e.open('[')
	for _, value := range values {
		e.next()
		e.string(value)
	}
	e.close(']')
}

func marshal(value encodable) ([]byte, error) {
	e := encoder{buf: make([]byte, 0, 256)}
	value.encode(&e)
	return e.buf, e.err
}

// MarshalJSONText is like [json.Marshal], but does not escape HTML and preserves raw [JSON] values
// byte for byte. It accepts the types in this package, pointers to them, slices and string-keyed
// maps of them, and anything else that json.Marshal accepts. Raw JSON inside a struct that falls
// back to json.Marshal loses its whitespace.
//
// json.Marshal also accepts the types in this package, but escapes <, >, & and the two Unicode line
// separators.
func MarshalJSONText(v any) ([]byte, error) {
	return appendText(nil, reflect.ValueOf(v))
}

func appendText(dst []byte, v reflect.Value) ([]byte, error) {
	switch {
	case !v.IsValid(), v.Kind() == reflect.Map && v.IsNil():
		return append(dst, "null"...), nil
	case v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface:
		return appendText(dst, v.Elem()) // which is invalid for nil
	}
	switch value := v.Interface().(type) {
	case encodable:
		e := encoder{buf: dst}
		value.encode(&e)
		return e.buf, e.err
	case JSON:
		if len(value) == 0 {
			return append(dst, "null"...), nil
		}
		if err := jsontext.Check(value, maxDocumentDepth); err != nil {
			return dst, refuseJSON("", err)
		}
		return append(dst, value...), nil
	case json.Marshaler:
		return appendPlain(dst, value)
	}
	switch {
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		return appendTextList(dst, v)
	case v.Kind() == reflect.Map && v.Type().Key().Kind() == reflect.String:
		return appendTextMap(dst, v)
	}
	return appendPlain(dst, v.Interface())
}

func appendTextList(dst []byte, v reflect.Value) ([]byte, error) {
	var err error
	dst = append(dst, '[')
	for i := range v.Len() {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst, err = appendText(dst, v.Index(i)); err != nil {
			return dst, err
		}
	}
	return append(dst, ']'), nil
}

func appendTextMap(dst []byte, v reflect.Value) ([]byte, error) {
	keys := v.MapKeys()
	slices.SortFunc(keys, func(a, b reflect.Value) int { return bytes.Compare([]byte(a.String()), []byte(b.String())) })
	var err error
	dst = append(dst, '{')
	for i, key := range keys {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(jsontext.AppendString(dst, key.String()), ':')
		if dst, err = appendText(dst, v.MapIndex(key)); err != nil {
			return dst, err
		}
	}
	return append(dst, '}'), nil
}

func appendPlain(dst []byte, v any) ([]byte, error) {
	buf := bytes.NewBuffer(dst)
	plain := json.NewEncoder(buf)
	plain.SetEscapeHTML(false)
	if err := plain.Encode(v); err != nil {
		return dst, fmt.Errorf("encode %T: %w", v, err)
	}
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), nil
}
