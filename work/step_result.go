package work

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// decodeResult decodes the recorded result of a step.
func decodeResult[T any](c *call, entry *journal.Entry) (none T, err error) {
	text, err := c.valueOf(entry)
	if err != nil {
		return none, err
	}
	value, err := decodeRecorded[T](c, entry, text)
	if err != nil || entry.Sequence > c.run.journal.inherited || !traitsOf(reflect.TypeFor[T]()).holdsStruct {
		return value, err
	}
	var renamed *renaming
	c.run.journal.unlocked(func() {
		if hasUnknownFields[T](text) {
			renamed = renamingIn(reflect.TypeFor[T](), text, jsonField.isAlwaysEncoded)
		}
	})
	if err := c.checkRenaming(cmp.Or(entry.Name, entry.Path.String()), renamed); err != nil {
		return none, err
	}
	return value, nil
}

// decodeReceived decodes a signal, an answer or the result of a child, which the call at path has got.
func decodeReceived[T any](c *call, path journal.Path, entry *journal.Entry) (T, error) {
	value, err := decodeRecorded[T](c, entry, entry.Value)
	if err == nil {
		c.run.suspectRenaming(fmt.Sprintf("the value of %q", path), reflect.TypeFor[T](), entry.Value)
	}
	return value, err
}

func decodeRecorded[T any](c *call, entry *journal.Entry, text registry.JSON) (value T, err error) {
	inherited, reshaped := entry.Sequence <= c.run.keptEvents(), false
	c.run.journal.unlocked(func() {
		err = c.decode(text, &value)
		reshaped = err == nil && inherited && hasUnknownFields[T](text)
	})
	if reshaped {
		c.run.journal.reshaped = append(c.run.journal.reshaped, entry.Name)
	}
	if err == nil {
		return value, nil
	}
	var none T
	err = fmt.Errorf("cannot decode the recorded result of step %q into %v: %w", entry.Name, reflect.TypeFor[T](), err)
	switch {
	case inherited: // an operator is watching, and every further attempt would say the same
		err = Fail(FailureStepChanged, fmt.Errorf("%w. To run the step again, continue the job with --from", err))
	case c.named:
		err = Code(FailureStepChanged, err)
	}
	return none, c.workerError(err)
}

// decode decodes a recorded value. Named calls keep numbers in interface values exact.
func (c *call) decode(text registry.JSON, value any) error {
	// A Decoder allocates 2 KiB for the smallest value.
	if !c.named || !traitsOf(reflect.TypeOf(value)).holdsInterface {
		if len(text) <= registry.MaxJSONBytes { // it may be cached, and an UnmarshalJSON may retain or change it
			text = bytes.Clone(text)
		}
		return json.Unmarshal(text, value)
	}
	return decodeExactly(text, value)
}

func decodeExactly(text registry.JSON, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(value)
}

// traits describe a type, and all types inside it.
type traits struct{ holdsInterface, holdsStruct, mayAlter bool }

// knownTraits caches the results of traitsOf.
var knownTraits sync.Map

func traitsOf(t reflect.Type) traits {
	if known, ok := knownTraits.Load(t); ok {
		return known.(traits)
	}
	isInterface := func(t reflect.Type) bool { return t.Kind() == reflect.Interface }
	isStruct := func(t reflect.Type) bool { return t.Kind() == reflect.Struct }
	found := traits{
		holdsStruct:    reaches(t, isStruct, make(map[reflect.Type]bool)),
		holdsInterface: reaches(t, isInterface, make(map[reflect.Type]bool)),
		mayAlter:       reaches(t, mayAlter, make(map[reflect.Type]bool)),
	}
	knownTraits.Store(t, found)
	return found
}

// reaches reports whether a type, or one inside it, matches.
func reaches(t reflect.Type, matches func(reflect.Type) bool, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		if reaches(t.Elem(), matches, seen) {
			return true
		}
	case reflect.Struct:
		for field := range t.Fields() {
			if reaches(field.Type, matches, seen) {
				return true
			}
		}
	}
	return matches(t)
}
