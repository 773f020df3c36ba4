package valuecheck

import (
	"fmt"
	"reflect"
	"slices"
)

// maxPointers reaches the optional fields of a struct behind a pointer, and ends cycles.
const maxPointers = 2

// Identity returns the strings, numbers and UUIDs in a struct, or in one that value points to. It returns
// nil for other values. Journals store a hash of the text, so its form never changes.
//
// JSON would miss unexported fields, and would read the maps of a client that other goroutines are using.
func Identity(value any) []byte {
	if v := reflect.ValueOf(value); reflect.Indirect(v).Kind() == reflect.Struct {
		return appendIdentity(nil, "", v, 0)
	}
	return nil
}

// appendIdentity leaves out zero values, so that a deploy can add a field.
func appendIdentity(text []byte, path string, v reflect.Value, pointers int) []byte {
	switch kind := v.Kind(); {
	case kind == reflect.Pointer && pointers < maxPointers:
		return appendIdentity(text, path, v.Elem(), pointers+1)
	case kind == reflect.Struct:
		mayBeShared := pointers > 0
		if mayBeShared && slices.ContainsFunc(slices.Collect(v.Type().Fields()), isLock) {
			return text
		}
		for field, value := range v.Fields() {
			if !mayBeShared || field.IsExported() || field.Anonymous {
				text = appendIdentity(text, path+"."+field.Name, value, pointers)
			}
		}
	case kind == reflect.String && !v.IsZero():
		return fmt.Appendf(text, "%s=%d:%s", path, v.Len(), v.String()) // quoting a document would be slow
	case v.CanInt(), v.CanUint(), v.CanFloat(), kind == reflect.Array && v.Type().Elem().Kind() == reflect.Uint8:
		if !v.IsZero() {
			return fmt.Appendf(text, "%s=%b", path, v) // this verb calls no String method
		}
	}
	return text
}
