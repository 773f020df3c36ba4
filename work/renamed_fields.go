package work

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file finds a field that a deploy has renamed, which encoding/json would silently leave at zero.
// Its sign is an object that has an unknown field, and also lacks a declared one. Either alone is a
// field that was removed or added. docs/guides/deploying-new-code.md has the rules.

// renaming is such a pair of fields.
type renaming struct{ stored, declared string }

func (r *renaming) describe(subject string) string {
	return fmt.Sprintf("%s has the field %q, which its type lacks, and lacks the field %q", subject, r.stored, r.declared)
}

// checkRenaming handles a renaming in a step's result. The step's own type has written that, so the type
// must have changed.
func (c *call) checkRenaming(step string, renamed *renaming) error {
	if renamed == nil {
		return nil
	}
	message := renamed.describe(fmt.Sprintf("the recorded result of step %q", step)) +
		": keep the old JSON name, or declare both fields until these jobs have finished"
	if rules.Strict(&c.run.process) {
		return c.end(Code(FailureStepChanged, errors.New(message)))
	}
	c.run.reportRenaming(message)
	c.run.warn(journal.WarningValueChanged, message)
	return nil
}

// suspectRenaming looks for a renaming in a value that other code has written. That code may always have
// sent other fields, so only a deploy check and a replay test report it. It expects the journal's lock.
func (r *Run) suspectRenaming(subject string, t reflect.Type, text registry.JSON) {
	if r.worker.checking == nil && r.worker.dryRun == nil {
		return
	}
	if renamed := renamingIn(t, text, jsonField.isRequired); renamed != nil {
		r.reportRenaming(renamed.describe(subject) + ": if it was renamed, keep the old JSON name; if it is optional, tag it omitzero")
	}
}

func (r *Run) reportRenaming(message string) {
	if check := r.worker.checking; check != nil {
		check.observed.Renamed = message
	} else if r.worker.dryRun != nil && rules.Strict(&r.process) { // a replay test that passed in 0.3.0 must still pass
		r.worker.dryRun.Renamed(message)
	}
}

// hasUnknownFields reports whether text has a field that T lacks. It is much cheaper than renamingIn.
func hasUnknownFields[T any](text registry.JSON) bool {
	strict := json.NewDecoder(bytes.NewReader(text))
	strict.DisallowUnknownFields()
	return strict.Decode(new(T)) != nil
}

// renamingIn returns the first renaming in a value, or nil. expected selects the fields that it should have.
func renamingIn(t reflect.Type, text registry.JSON, expected func(jsonField) bool) *renaming {
	var data any
	if decodeExactly(text, &data) != nil {
		return nil
	}
	search := renamingSearch{expected: expected, fields: make(map[reflect.Type][]jsonField)}
	return search.inValue(t, data)
}

type renamingSearch struct {
	expected func(jsonField) bool
	// fields caches the results of jsonFields.
	fields map[reflect.Type][]jsonField
}

func (s renamingSearch) inValue(t reflect.Type, data any) *renaming {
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

func (s renamingSearch) inElements(t reflect.Type, elements []any) *renaming {
	for _, element := range elements {
		if renamed := s.inValue(t, element); renamed != nil {
			return renamed
		}
	}
	return nil
}

func (s renamingSearch) inStruct(t reflect.Type, object map[string]any) *renaming {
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
			return &renaming{stored: unknown[0], declared: field.name}
		}
	}
	return nil
}

// indexOfField matches a key as encoding/json does: exactly, or else in any case.
func indexOfField(fields []jsonField, key string) int {
	if i := slices.IndexFunc(fields, func(f jsonField) bool { return f.name == key }); i >= 0 {
		return i
	}
	return slices.IndexFunc(fields, func(f jsonField) bool { return strings.EqualFold(f.name, key) })
}
