package valuecheck

import (
	"fmt"
	"reflect"
	"slices"
)

const (
	// maxPointers reaches the optional fields of a struct behind a pointer, and ends cycles.
	maxPointers = 2
	// endBytes is how much counts at each end of a long string. Thousands of items may share one document.
	endBytes = 512
)

// Identity returns the strings, numbers and UUIDs in a struct or behind a pointer, and nil for other
// values. Journals store a hash of the text, so its form never changes.
//
// JSON would miss unexported fields, and would read the maps of a client that other goroutines are using.
func Identity(value any) []byte {
	v := reflect.ValueOf(value)
	if v.Kind() != reflect.Struct && v.Kind() != reflect.Pointer {
		return nil
	}
	if text := appendIdentity(nil, "", v, 0); text != nil || v.IsZero() || isSynchronized(reflect.Indirect(v).Type()) {
		return text
	}
	// Only unexported fields can tell such items apart, as in &person{name: "ann"}.
	return appendIdentity(nil, "", reflect.Indirect(v), 0)
}

// isSynchronized reports whether a type is one that other goroutines may be changing.
func isSynchronized(t reflect.Type) bool {
	return t.PkgPath() == "sync/atomic" || t.Kind() == reflect.Struct && slices.ContainsFunc(slices.Collect(t.Fields()), isLock)
}

// appendIdentity leaves out zero values, so that a deploy can add a field.
func appendIdentity(text []byte, path string, v reflect.Value, pointers int) []byte {
	switch kind := v.Kind(); {
	case kind == reflect.Pointer && pointers < maxPointers:
		return appendIdentity(text, path, v.Elem(), pointers+1)
	case kind == reflect.Struct:
		mayBeShared := pointers > 0
		if (mayBeShared || path != "") && isSynchronized(v.Type()) {
			return text
		}
		for field, value := range v.Fields() {
			if !mayBeShared || field.IsExported() || field.Anonymous {
				text = appendIdentity(text, path+"."+field.Name, value, pointers)
			}
		}
	case kind == reflect.String && !v.IsZero():
		s := v.String()
		if len(s) > 2*endBytes {
			s = s[:endBytes] + s[len(s)-endBytes:]
		}
		return fmt.Appendf(text, "%s=%d:%s", path, v.Len(), s)
	case v.CanInt(), v.CanUint(), v.CanFloat(), kind == reflect.Array && v.Type().Elem().Kind() == reflect.Uint8:
		if !v.IsZero() {
			// This verb calls no String method. Vet does not know that fmt unwraps a reflect.Value.
			return fmt.Appendf(text, "%s=%b", path, any(v))
		}
	}
	return text
}
