package valuecheck

import (
	"bytes"
	"encoding/json"
	"reflect"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func DecodeExactly(text registry.JSON, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(value)
}

// Traits describe a type, and all types inside it.
type Traits struct {
	HoldsInterface, HoldsStruct, holdsFunc, mayAlter bool
	// EncodesItself leaves out times and raw JSON, whose methods are known.
	EncodesItself bool
}

// knownTraits caches the results of TraitsOf.
var knownTraits sync.Map

func TraitsOf(t reflect.Type) Traits {
	if known, ok := knownTraits.Load(t); ok {
		return known.(Traits)
	}
	isInterface := func(t reflect.Type) bool { return t.Kind() == reflect.Interface }
	isStruct := func(t reflect.Type) bool { return t.Kind() == reflect.Struct }
	isFunc := func(t reflect.Type) bool { return t.Kind() == reflect.Func || t.Kind() == reflect.Chan }
	isCustom := func(t reflect.Type) bool {
		return encodesItself(t) && t != reflect.TypeFor[time.Time]() && !isRawJSON(t)
	}
	found := Traits{
		holdsFunc:      reaches(t, isFunc, make(map[reflect.Type]bool)),
		EncodesItself:  reaches(t, isCustom, make(map[reflect.Type]bool)),
		HoldsStruct:    reaches(t, isStruct, make(map[reflect.Type]bool)),
		HoldsInterface: reaches(t, isInterface, make(map[reflect.Type]bool)),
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
