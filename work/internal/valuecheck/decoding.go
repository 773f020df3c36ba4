package valuecheck

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"regexp"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file finds what decoding does to a value whose original is not at hand: it may round a number,
// or generate a field, which each replay would then get anew.

// longInteger matches wherever JSON has an integer that a float64 cannot hold.
var longInteger = regexp.MustCompile(`[0-9]{16}`)

// RoundingIn describes a number that json.Unmarshal rounds in an interface value, or returns "".
func RoundingIn(t reflect.Type, text registry.JSON) string {
	if !TraitsOf(t).HoldsInterface || !longInteger.Match(text) {
		return ""
	}
	exact, err := decodeAs(t, text)
	plain := reflect.New(t)
	if err != nil || json.Unmarshal(bytes.Clone(text), plain.Interface()) != nil || changeBetween(exact, plain.Elem()) == nil {
		return ""
	}
	return "has an integer that is rounded to a float64 in an interface value: declare its type"
}

const GeneratedProblem = "is different in each replay: generate IDs and times in a step, not in UnmarshalJSON"

// GeneratedIn returns a part in which two decodings of the same JSON differ, or nil.
func GeneratedIn(t reflect.Type, text registry.JSON) *Change {
	defer func() { _ = recover() }() // the caller's own decoding reports a panic
	if !TraitsOf(t).EncodesItself {
		return nil
	}
	first, firstErr := decodeAs(t, text)
	second, secondErr := decodeAs(t, text)
	if firstErr != nil || secondErr != nil || reflect.DeepEqual(first.Interface(), second.Interface()) {
		return nil
	}
	if found := changeBetween(first, second); found != nil {
		return &Change{At: found.At, Certain: true}
	}
	search := comparison{visited: make(map[pointer]bool)}
	if TraitsOf(t).holdsFunc || search.holdsNaN(first) { // which are never deeply equal
		return nil
	}
	return new(Change) // a field that is not stored, and may be of no concern to the handler
}

func (c comparison) holdsNaN(v reflect.Value) bool {
	if (v.Kind() == reflect.Pointer || v.Kind() == reflect.Map) && !c.visit(v) {
		return false
	}
	switch v.Kind() {
	case reflect.Float32, reflect.Float64:
		return math.IsNaN(v.Float())
	case reflect.Interface, reflect.Pointer:
		return c.holdsNaN(v.Elem())
	case reflect.Struct:
		for _, field := range v.Fields() {
			if c.holdsNaN(field) {
				return true
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, element := range v.Seq2() {
			if c.holdsNaN(element) {
				return true
			}
		}
	}
	return false
}
