package valuecheck

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"maps"
	"math"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// Change is a part of a value that differs in its decoded copy.
type Change struct {
	// At is the path of the part, and Problem follows it in a sentence.
	At, Problem string
	// Certain means that data is lost. Otherwise the type may intend the change, as with a default.
	Certain bool
}

func otherValue(certain bool) *Change {
	const advice = "make UnmarshalJSON undo MarshalJSON, give MarshalJSON a value receiver, and give each field and embedded type a JSON name of its own"
	return &Change{Problem: "decodes to another value: " + advice, Certain: certain}
}

// worse returns found, or else next, which is in the given part, if that is more certain.
func worse(found, next *Change, part func() string) *Change {
	if next == nil || found != nil && (found.Certain || !next.Certain) {
		return found
	}
	next.At = part() + next.At
	return next
}

// comparison finds the worst change between a value and its decoded copy.
type comparison struct {
	// untyped means that the value is in an interface, so that its UnmarshalJSON methods do not matter.
	untyped bool
	// visited has the value's pointers, since a MarshalJSON can hide a cycle.
	visited map[pointer]bool
}

type pointer struct {
	address uintptr
	typ     reflect.Type
}

// changeBetween returns nil if two values of one type differ only as documented.
func changeBetween(before, after reflect.Value) *Change {
	return comparison{visited: make(map[pointer]bool)}.compare(before, after, nil)
}

// compare takes in shadowed the JSON names of the structs that embed before.
func (c comparison) compare(before, after reflect.Value, shadowed map[string]bool) *Change {
	switch t := before.Type(); {
	case t.PkgPath() == "sync":
		return nil
	case !encodesItself(t) || embedsEncoder(t) || !before.CanInterface():
		return c.compareContent(before, after, shadowed)
	case c.untyped && skipsMarshaler(before):
		return unexportedLoss(before, reflect.Zero(t))
	case c.untyped:
		return nil
	case t == reflect.TypeFor[time.Time]():
		return compareTimes(before.Interface().(time.Time), after.Interface().(time.Time))
	case reflect.DeepEqual(before.Interface(), after.Interface()):
		return nil
	case !marshalsItself(t):
		return c.compareContent(before, after, shadowed)
	}
	text, again := JSONOf(before), JSONOf(after)
	if sameJSON(text, again) {
		if skipsMarshaler(before) {
			return unexportedLoss(before, after)
		}
		return compareForms(before, after)
	}
	// Only its JSON shows its unexported fields. That of a set may just have another order.
	isScalar := !bytes.HasPrefix(text, []byte("{")) && !bytes.HasPrefix(text, []byte("["))
	return cmp.Or(c.compareContent(before, after, shadowed), otherValue(isScalar || after.IsZero()))
}

func (c comparison) compareContent(before, after reflect.Value, shadowed map[string]bool) *Change {
	switch before.Kind() {
	case reflect.Interface:
		return c.compareInterfaces(before, after)
	case reflect.Pointer:
		return c.comparePointers(before, after, shadowed)
	case reflect.Struct:
		return c.compareStructs(before, after, shadowed)
	case reflect.Slice, reflect.Array, reflect.Map:
		return c.compareElements(before, after)
	case reflect.Func, reflect.Chan:
		return nil
	}
	return compareScalars(before, after)
}

func compareScalars(before, after reflect.Value) *Change {
	if before.Equal(after) {
		return nil
	}
	// A zero may ask for a default, but false cannot.
	found := otherValue(!before.IsZero() || before.Kind() == reflect.Bool)
	if before.CanFloat() { // a conversion to another unit and back is inexact
		was, is := before.Float(), after.Float()
		if math.IsNaN(was) && math.IsNaN(is) {
			return nil
		}
		found.Certain = found.Certain && math.Abs(was-is) > math.Abs(was)*1e-6
	}
	return found
}

func compareTimes(before, after time.Time) *Change {
	if !before.Equal(after) {
		return otherValue(after.IsZero()) // a type that embeds it may store only seconds or days
	}
	_, transition := before.ZoneBounds()
	zone := before.Location()
	if transition.IsZero() || zone == time.Local || zone.String() == after.Location().String() {
		return nil
	}
	return &Change{Problem: "keeps only the offset of its time zone: store it in UTC, and call In after decoding"}
}

// compareForms takes two values with the same JSON. They may be forms of one value, such as 10e1 and
// 100, so it looks only for a field that is gone, and for a zero value that now claims to be set.
func compareForms(before, after reflect.Value) *Change {
	if before.Kind() != reflect.Struct {
		return nil
	}
	for field, was := range before.Fields() {
		is := after.Field(field.Index[0])
		isSet := is.Kind() == reflect.Bool && is.Bool() && before.IsZero()
		if jsonName(field) != "" && (isSet || !isBlank(was) && isBlank(is)) {
			found := otherValue(!isSet)
			found.At = "." + field.Name
			return found
		}
	}
	return nil
}

func (c comparison) compareInterfaces(before, after reflect.Value) *Change {
	switch {
	case before.IsNil() && after.IsNil():
		return nil
	case before.IsNil():
		return otherValue(false)
	case !after.IsNil() && before.Elem().Type() == after.Elem().Type():
		return c.compare(before.Elem(), after.Elem(), nil)
	case !sameJSON(JSONOf(before), JSONOf(after)):
		// The MarshalJSON of a set may give another order each time.
		if t := before.Elem().Type(); after.IsNil() || !TraitsOf(t).EncodesItself {
			return otherValue(!before.Elem().IsZero())
		}
	}
	c.untyped = true
	return c.inspect(before.Elem())
}

// inspect finds what the JSON of a value in an interface leaves out.
func (c comparison) inspect(v reflect.Value) (found *Change) {
	switch {
	case !v.IsValid() || !TraitsOf(v.Type()).mayAlter:
		return nil
	case skipsMarshaler(v):
		return unexportedLoss(v, reflect.Zero(v.Type()))
	case marshalsItself(v.Type()) && !embedsEncoder(v.Type()):
		return nil
	}
	switch v.Kind() {
	case reflect.Interface:
		return c.inspect(v.Elem())
	case reflect.Pointer:
		if c.visit(v) {
			return c.inspect(v.Elem())
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		for key, element := range v.Seq2() {
			found = worse(found, c.inspect(element), func() string { return elementPath(v, key) })
		}
	case reflect.Struct:
		if decoded, err := decodeAs(v.Type(), JSONOf(v)); err == nil {
			return c.compare(v, decoded, nil)
		}
	}
	return found
}

// visit reports whether a pointer is new.
func (c comparison) visit(v reflect.Value) bool {
	key := pointer{v.Pointer(), v.Type()}
	seen := c.visited[key]
	c.visited[key] = true
	return !seen
}

func (c comparison) comparePointers(before, after reflect.Value, shadowed map[string]bool) (found *Change) {
	if before.IsNil() != after.IsNil() && shadowed == nil { // an embedded one may have no stored fields
		found = otherValue(!before.IsNil() && !before.Elem().IsZero())
	}
	if found != nil || before.IsNil() || !c.visit(before) {
		return found
	}
	if after.IsNil() {
		after = reflect.New(before.Type().Elem())
	}
	return c.compare(before.Elem(), after.Elem(), shadowed)
}

func (c comparison) compareStructs(before, after reflect.Value, shadowed map[string]bool) (found *Change) {
	t := before.Type()
	for field, was := range before.Fields() {
		is, name := after.Field(field.Index[0]), jsonName(field)
		var next *Change
		switch {
		case field.Anonymous && field.Tag.Get("json") == "":
			next = c.compare(was, is, namesOf(t, shadowed))
		case field.Tag.Get("json") == "-" || name != "" && shadowed[name]: // it is meant to be left out
		case name != "":
			next = c.compare(was, is, nil)
		default:
			next = ifGone(lossOfUnexported(before, field, shadowed != nil), was, is)
		}
		found = worse(found, next, func() string { return "." + field.Name })
	}
	return found
}

// ifGone returns loss if a field had a value and has none now. Without a loss it does not read the field,
// which a lock may guard.
func ifGone(loss *Change, was, is reflect.Value) *Change {
	if loss == nil || isBlank(was) || !isBlank(is) {
		return nil
	}
	return loss
}

// lossOfUnexported describes the loss of a field's value. It returns nil if that is no data of the struct.
func lossOfUnexported(v reflect.Value, field reflect.StructField, embedded bool) *Change {
	owner, kind := v.Type(), field.Type.Kind()
	isMessage := reflect.PointerTo(owner).Implements(reflect.TypeFor[interface{ ProtoMessage() }]())
	isInternal := isMessage && slices.Contains([]string{"state", "sizeCache", "unknownFields"}, field.Name)
	hasNoJSON := kind == reflect.Func || kind == reflect.Chan || field.Type == reflect.TypeFor[map[any]any]()
	if isInternal || hasNoJSON || isLock(field) {
		return nil
	}
	if skipsMarshaler(v) {
		return &Change{
			Problem: "is not stored, because its struct is encoded by value and has its JSON methods on the pointer: use a pointer, or give MarshalJSON a value receiver",
			Certain: true,
		}
	}
	if marshalsItself(owner) && !embedsEncoder(owner) {
		return nil
	}
	isOpaque := len(formOf(owner).stored) == 0 && !embedded && !encodesItself(owner)
	isHandle := kind == reflect.Pointer && field.Type.Elem().Kind() == reflect.Struct || kind == reflect.Interface
	if !isOpaque && (isHandle || slices.ContainsFunc(slices.Collect(owner.Fields()), isLock)) {
		return nil // a connection or a cache beside the stored fields
	}
	return &Change{
		Problem: `is unexported, and so is not stored: export it, give its type JSON methods, tag it json:"-", or copy what you need to a type of your own`,
		Certain: true,
	}
}

// unexportedLoss finds a field of a struct that is not stored, and has a value only in before.
func unexportedLoss(before, after reflect.Value) (found *Change) {
	hasStored := len(formOf(before.Type()).stored) > 0
	for field, was := range before.Fields() {
		is := after.Field(field.Index[0])
		var loss *Change
		switch {
		case field.Tag.Get("json") == "-":
		case !hasStored || !field.IsExported() && !field.Anonymous:
			loss = ifGone(lossOfUnexported(before, field, false), was, is)
		case field.Anonymous && (skipsMarshaler(was) || len(formOf(field.Type).stored) > 0):
			loss = unexportedLoss(was, is)
		}
		found = worse(found, loss, func() string { return "." + field.Name })
	}
	return found
}

func isLock(field reflect.StructField) bool {
	t := field.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.PkgPath() == "sync"
}

func (c comparison) compareElements(before, after reflect.Value) (found *Change) {
	if after.Len() != before.Len() {
		return otherValue(after.Len() < before.Len())
	}
	t := before.Type()
	if !TraitsOf(t.Elem()).mayAlter && before.CanInterface() && reflect.DeepEqual(before.Interface(), after.Interface()) {
		return nil
	}
	for key, element := range before.Seq2() {
		var twin reflect.Value
		if t.Kind() == reflect.Map {
			twin = after.MapIndex(key)
		} else {
			twin = after.Index(int(key.Int()))
		}
		switch {
		case twin.IsValid():
			found = worse(found, c.compare(element, twin, nil), func() string { return elementPath(before, key) })
		case !marshalsItself(t.Key()): // otherwise the key may have several forms, like a time
			return otherValue(true)
		}
	}
	return found
}

func isBlank(v reflect.Value) bool {
	return v.IsZero() || (v.Kind() == reflect.Slice || v.Kind() == reflect.Map) && v.Len() == 0
}

// elementPath leaves out the key of a map, which may be confidential.
func elementPath(container, key reflect.Value) string {
	if container.Kind() == reflect.Map {
		return "[…]"
	}
	return fmt.Sprintf("[%d]", key.Int())
}

// jsonName is empty for a field that encoding/json leaves out.
func jsonName(field reflect.StructField) string {
	tag := field.Tag.Get("json")
	if !field.IsExported() || tag == "-" {
		return ""
	}
	name, _, _ := strings.Cut(tag, ",")
	return cmp.Or(name, field.Name)
}

// namesOf returns the JSON names of a struct's own fields, together with others.
func namesOf(t reflect.Type, others map[string]bool) map[string]bool {
	names := make(map[string]bool)
	maps.Copy(names, others)
	for field := range t.Fields() {
		if !field.Anonymous {
			names[jsonName(field)] = true
		}
	}
	return names
}

// JSONOf returns nil for a value that has no JSON.
func JSONOf(v reflect.Value) []byte {
	if v.CanAddr() {
		v = v.Addr()
	}
	if !v.CanInterface() {
		return nil
	}
	text, _ := json.Marshal(v.Interface())
	return text
}

// sameJSON ignores the order of fields, and the spelling of numbers.
func sameJSON(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	x, errX := jsontext.Decode(a, registry.MaxJSONDepth)
	y, errY := jsontext.Decode(b, registry.MaxJSONDepth)
	return errX == nil && errY == nil && reflect.DeepEqual(WithNumbers(x, asFraction), WithNumbers(y, asFraction))
}

func asFraction(n json.Number) json.Number {
	if exact, ok := new(big.Rat).SetString(n.String()); ok {
		return json.Number(exact.RatString())
	}
	return n
}

// WithNumbers replaces the numbers in decoded JSON, in place.
func WithNumbers(data any, replace func(json.Number) json.Number) any {
	switch data := data.(type) {
	case json.Number:
		return replace(data)
	case []any:
		for i, item := range data {
			data[i] = WithNumbers(item, replace)
		}
	case map[string]any:
		for key, item := range data {
			data[key] = WithNumbers(item, replace)
		}
	}
	return data
}

var (
	marshalers = []reflect.Type{
		reflect.TypeFor[json.Marshaler](), reflect.TypeFor[jsonv2.MarshalerTo](),
		reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextAppender](),
	}
	ownEncodings = append([]reflect.Type{
		reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[jsonv2.UnmarshalerFrom](), reflect.TypeFor[encoding.TextUnmarshaler](),
	}, marshalers...)
	// A Number has such methods, but must be compared as a number, or its rounding would go unnoticed.
	numberType = reflect.TypeFor[json.Number]()
)

func encodesItself(t reflect.Type) bool {
	return t != numberType && slices.ContainsFunc(ownEncodings, reflect.PointerTo(t).Implements)
}

func marshalsItself(t reflect.Type) bool {
	return t != numberType && slices.ContainsFunc(marshalers, reflect.PointerTo(t).Implements)
}

func marshalsByPointer(t reflect.Type) bool {
	return marshalsItself(t) && !slices.ContainsFunc(marshalers, t.Implements)
}

// skipsMarshaler reports whether encoding/json ignores the MarshalJSON or MarshalText of a struct. It
// does so if the method needs a pointer and the struct has no address, as in a map or an interface.
func skipsMarshaler(v reflect.Value) bool {
	return v.Kind() == reflect.Struct && !v.CanAddr() && formOf(v.Type()).marshalsByPointer
}

// embedsEncoder reports whether a struct may have got its MarshalJSON from a field, which then writes
// only itself.
func embedsEncoder(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool {
		return f.Anonymous && (encodesItself(f.Type) || slices.ContainsFunc(ownEncodings, f.Type.Implements))
	})
}
