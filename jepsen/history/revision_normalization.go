package history

import (
	"math"
	"reflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// CountFromOne subtracts the number at which the cluster began to count from all
// revisions, lives and fencing tokens of a history, so that checkers can count
// revisions densely. That number is a multiple of 1,024, and the first answers
// come long before 1,024 changes were made. It is far above everything else that
// is unsigned, so whatever reaches it is one of the three.
func (h *History) CountFromOne() {
	first := uint64(math.MaxUint64)
	for _, o := range h.Ops {
		if o.Info.Revision > 0 {
			first = min(first, o.Info.Revision)
		}
	}
	const step = 1024
	first -= first % step
	if first < 1<<50 || first > 1<<53 {
		return // counted from 1, or nothing was answered
	}
	shift(reflect.ValueOf(h.Ops), first)
	shift(reflect.ValueOf(h.Streams), first)
}

// shift subtracts first from every number that reaches it. Values that are met
// twice are below it the second time.
func shift(v reflect.Value, first uint64) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			shift(v.Elem(), first)
		}
	case reflect.Interface:
		if v.IsNil() {
			return
		}
		if v.Elem().Kind() == reflect.Pointer || !v.CanSet() {
			shift(v.Elem(), first)
			return
		}
		// What an interface holds cannot be changed in its place.
		held := reflect.New(v.Elem().Type()).Elem()
		held.Set(v.Elem())
		shift(held, first)
		v.Set(held)
	case reflect.Struct:
		for i := range v.NumField() {
			shift(v.Field(i), first)
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() != reflect.Uint8 {
			for i := range v.Len() {
				shift(v.Index(i), first)
			}
		}
	case reflect.Uint64:
		if v.CanSet() && v.Uint() >= first {
			v.SetUint(v.Uint() - first)
		}
	case reflect.String:
		if cursor, err := registry.ParseChangeCursor(v.String()); err == nil && v.CanSet() && cursor.Revision >= first {
			cursor.Revision -= first
			v.SetString(cursor.String())
		}
	}
}
