package work

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
)

// comparison finds a part of a value that its decoded copy lacks. It leaves out what is documented to
// change, and what was empty: an UnmarshalJSON may fill in defaults.
type comparison struct {
	// stable means that the copy has the same JSON as the value.
	stable bool
	// numberChanged means that the part is a number, which has become another one.
	numberChanged bool
	// visited has the copy's pointers, since an UnmarshalJSON can build a cycle.
	visited map[uintptr]bool
}

// compare returns the path of the part. shadowed has the JSON names of the structs that embed before.
func (c *comparison) compare(before, after reflect.Value, shadowed map[string]bool) (at string, differs bool) {
	if before.IsZero() {
		return "", false
	}
	// Such a type may have several forms of one value.
	if t := before.Type(); encodesItself(t) && !embedsEncoder(t) {
		if c.stable && !after.IsZero() || sameJSON(before, after) {
			return "", false
		}
		if after.IsZero() {
			return "", true
		}
	}
	switch before.Kind() {
	case reflect.Interface:
		return "", after.IsNil() && !before.Elem().IsZero()
	case reflect.Pointer:
		return c.comparePointers(before, after, shadowed)
	case reflect.Struct:
		return c.compareStructs(before, after, shadowed)
	case reflect.Slice, reflect.Array, reflect.Map:
		return c.compareElements(before, after)
	case reflect.String, reflect.Bool:
		return "", !before.Equal(after)
	}
	was, is := floatOf(before), floatOf(after)
	differs = math.Abs(was-is) > math.Abs(was)*1e-6 // a conversion to a float and back is inexact
	c.numberChanged = differs && is != 0
	return "", differs
}

func (c *comparison) comparePointers(before, after reflect.Value, shadowed map[string]bool) (at string, differs bool) {
	if after.IsNil() {
		return "", !before.Elem().IsZero() && shadowed == nil // an embedded one may have no stored fields
	}
	if c.visited[after.Pointer()] {
		return "", false
	}
	if c.visited == nil {
		c.visited = make(map[uintptr]bool)
	}
	c.visited[after.Pointer()] = true
	return c.compare(before.Elem(), after.Elem(), shadowed)
}

func (c *comparison) compareStructs(before, after reflect.Value, shadowed map[string]bool) (at string, differs bool) {
	for field, value := range before.Fields() {
		var outer map[string]bool
		name := jsonName(field)
		switch {
		case field.Anonymous && field.Tag.Get("json") == "":
			outer = namesOf(before.Type(), shadowed)
		case name == "" || shadowed[name]: // an outer field that hides it is meant to
			continue
		}
		if at, differs := c.compare(value, after.Field(field.Index[0]), outer); differs {
			return "." + field.Name + at, true
		}
	}
	return "", false
}

func (c *comparison) compareElements(before, after reflect.Value) (at string, differs bool) {
	if after.Len() < before.Len() {
		return "", true
	}
	if c.stable && !traitsOf(before.Type().Elem()).mayAlter && !after.IsZero() {
		return "", false
	}
	for key, element := range before.Seq2() {
		var twin reflect.Value
		if before.Kind() == reflect.Map {
			twin = after.MapIndex(key)
		} else {
			twin = after.Index(int(key.Int()))
		}
		if !twin.IsValid() { // its key may be a time, or have an encoding of its own
			continue
		}
		if at, differs := c.compare(element, twin, nil); differs {
			return elementPath(before, key) + at, true
		}
	}
	return "", false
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

// floatOf returns 0 for a value that is no number.
func floatOf(v reflect.Value) float64 {
	switch {
	case v.CanInt():
		return float64(v.Int())
	case v.CanUint():
		return float64(v.Uint())
	case v.CanFloat():
		return v.Float()
	}
	return 0
}

func sameJSON(a, b reflect.Value) bool {
	encode := func(v reflect.Value) []byte {
		if v.CanAddr() {
			v = v.Addr()
		}
		if !v.CanInterface() {
			return nil
		}
		text, _ := json.Marshal(v.Interface()) // nil counts as any other text
		return text
	}
	return bytes.Equal(encode(a), encode(b))
}

var ownEncodings = []reflect.Type{
	reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextUnmarshaler](),
}

func encodesItself(t reflect.Type) bool {
	return slices.ContainsFunc(ownEncodings, reflect.PointerTo(t).Implements)
}

// embedsEncoder reports whether a struct may have got its MarshalJSON from a field, which then writes
// only itself.
func embedsEncoder(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool {
		return f.Anonymous && (encodesItself(f.Type) || slices.ContainsFunc(ownEncodings, f.Type.Implements))
	})
}
