package valuecheck

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file finds a field that a deploy has renamed, which encoding/json would silently leave at zero.
// Its sign is an object that has an unknown field, and also lacks a declared one. Either alone is a
// field that was removed or added. docs/guides/deploying-new-code.md has the rules.

// Renaming is such a pair of fields.
type Renaming struct{ stored, declared string }

func (r *Renaming) Describe(subject string) string {
	return fmt.Sprintf("%s has the field %q, which its type lacks, and lacks the field %q", subject, r.stored, r.declared)
}

// HasUnknownFields reports whether text has a field that t lacks.
func HasUnknownFields(t reflect.Type, text registry.JSON) bool {
	strict := json.NewDecoder(bytes.NewReader(text))
	strict.DisallowUnknownFields()
	return strict.Decode(reflect.New(t).Interface()) != nil
}

// RenamingIn returns the first renaming in a value, or nil. expected selects the fields that it should have.
func RenamingIn(t reflect.Type, text registry.JSON, expected func(Field) bool) *Renaming {
	var data any
	if !TraitsOf(t).HoldsStruct || !HasUnknownFields(t, text) || DecodeExactly(text, &data) != nil {
		return nil
	}
	search := renamingSearch{expected: expected, fields: make(map[reflect.Type][]Field)}
	return search.inValue(t, data)
}

type renamingSearch struct {
	expected func(Field) bool
	// fields caches the results of jsonFields.
	fields map[reflect.Type][]Field
}

func (s renamingSearch) inValue(t reflect.Type, data any) *Renaming {
	object, isObject := data.(map[string]any)
	elements, _ := data.([]any)
	if !isObject && elements == nil || encodesItself(t) { // an UnmarshalJSON may know the old name
		return nil
	}
	switch t.Kind() {
	case reflect.Pointer:
		return s.inValue(t.Elem(), data)
	case reflect.Struct:
		return s.inStruct(t, object)
	case reflect.Map:
		for _, key := range slices.Sorted(maps.Keys(object)) {
			elements = append(elements, object[key])
		}
		return s.inElements(t.Elem(), elements)
	case reflect.Slice, reflect.Array:
		return s.inElements(t.Elem(), elements)
	}
	return nil
}

func (s renamingSearch) inElements(t reflect.Type, elements []any) *Renaming {
	for _, element := range elements {
		if renamed := s.inValue(t, element); renamed != nil {
			return renamed
		}
	}
	return nil
}

func (s renamingSearch) inStruct(t reflect.Type, object map[string]any) *Renaming {
	if s.fields[t] == nil {
		s.fields[t], _ = jsonFields(t)
	}
	fields := s.fields[t]
	present := make([]bool, len(fields))
	var unknown []string
	for _, key := range slices.Sorted(maps.Keys(object)) {
		i := indexOfField(fields, key)
		if i < 0 {
			if object[key] != nil {
				unknown = append(unknown, key)
			}
			continue
		}
		present[i] = true
		if renamed := s.inValue(fields[i].typ, object[key]); renamed != nil {
			return renamed
		}
	}
	for i, field := range fields {
		if unknown != nil && !present[i] && s.expected(field) {
			return &Renaming{stored: unknown[0], declared: field.name}
		}
	}
	return nil
}

// indexOfField matches a key as encoding/json does: exactly, or else in any case.
func indexOfField(fields []Field, key string) int {
	if i := slices.IndexFunc(fields, func(f Field) bool { return f.name == key }); i >= 0 {
		return i
	}
	return slices.IndexFunc(fields, func(f Field) bool { return strings.EqualFold(f.name, key) })
}
