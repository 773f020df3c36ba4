package valuecheck

import (
	"bytes"
	"reflect"
	"slices"
	"sync"
)

// This file finds data that the JSON of a value leaves out. It is for inputs, signals and the results of
// handlers, whose readers may have any type, so that a round trip would prove nothing.

// LossOf returns nil if the JSON of a value has all its data.
func LossOf(name string, value any) *Alteration {
	found := lossIn(reflect.ValueOf(value))
	if found == nil || !found.Certain {
		return nil
	}
	return &Alteration{What: name + found.At + " " + found.Problem}
}

// lossIn takes a value that has been encoded without an error, and so has no cycle in its stored fields.
func lossIn(v reflect.Value) *Change {
	if !v.IsValid() {
		return nil
	}
	form := formOf(v.Type())
	switch {
	case !form.mayLose:
		return nil
	case form.mayHide:
		return hiddenIn(v)
	case form.marshalsByPointer && v.CanAddr():
		return nil
	}
	switch v.Kind() {
	case reflect.Interface, reflect.Pointer:
		return lossIn(v.Elem())
	case reflect.Struct:
		return lossInStruct(v, form)
	}
	return lossInElements(v)
}

func lossInElements(v reflect.Value) (found *Change) {
	for key, element := range v.Seq2() {
		found = worse(found, lossIn(element), func() string { return elementPath(v, key) })
	}
	return found
}

func lossInStruct(v reflect.Value, form *jsonForm) (found *Change) {
	if len(form.stored) == 0 || form.marshalsByPointer || !encodesItself(v.Type()) {
		found = unexportedLoss(v, reflect.Zero(v.Type()))
	}
	for _, field := range form.stored {
		part, err := v.FieldByIndexErr(field.index)
		if err != nil || field.isOmitted(part) { // the error is for an embedded nil pointer
			continue
		}
		next := lossIn(part)
		if next != nil && encodesItself(v.Type()) {
			next.Certain = false // its UnmarshalJSON may derive the field from others
		}
		found = worse(found, next, func() string { return "." + v.Type().FieldByIndex(field.index).Name })
	}
	return found
}

// hiddenIn finds a field that embedding hides.
func hiddenIn(v reflect.Value) *Change {
	defer func() { _ = recover() }() // the reader reports a panic of UnmarshalJSON
	if marshalsItself(v.Type()) && !skipsMarshaler(v) && !encodesOnlyEmbedded(v) {
		return nil // it may have no UnmarshalJSON, so a round trip would prove nothing
	}
	found := comparison{untyped: true, visited: make(map[pointer]bool)}.inspect(v)
	if found == nil || !found.Certain {
		return nil
	}
	return found
}

// encodesOnlyEmbedded reports whether a struct has the JSON of an embedded field, whatever its other
// exported fields are. Reflection cannot tell a struct's own MarshalJSON from a promoted one.
func encodesOnlyEmbedded(v reflect.Value) bool {
	probe := reflect.New(v.Type()).Elem()
	probe.Set(v)
	whole, hasSiblings := JSONOf(probe), false
	for field, part := range probe.Fields() {
		isEncoder := field.Anonymous && bytes.Equal(JSONOf(part), whole)
		if !isEncoder && part.CanSet() {
			hasSiblings = hasSiblings || !part.IsZero()
			part.SetZero()
		}
	}
	return hasSiblings && bytes.Equal(JSONOf(probe), whole)
}

// jsonForm is what a type says about the loss of data.
type jsonForm struct {
	// mayLose is false for most types, whose values then need no check.
	mayLose, mayHide, marshalsByPointer bool
	stored                              []Field
}

// knownForms caches the results of formOf.
var knownForms sync.Map

func formOf(t reflect.Type) *jsonForm {
	if known, ok := knownForms.Load(t); ok {
		return known.(*jsonForm)
	}
	form := &jsonForm{mayLose: mayLose(t, make(map[reflect.Type]bool)), mayHide: mayHide(t), marshalsByPointer: marshalsByPointer(t)}
	if t.Kind() == reflect.Struct {
		form.stored, _ = jsonFields(t)
	}
	knownForms.Store(t, form)
	return form
}

func mayLose(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] || t.PkgPath() == "sync" {
		return false
	}
	seen[t] = true
	switch {
	case mayHide(t) || t.Kind() == reflect.Pointer && mayHide(t.Elem()):
		return true
	case slices.ContainsFunc(marshalers, t.Implements):
		return false
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return mayLose(t.Elem(), seen)
	case reflect.Struct:
		stored, _ := jsonFields(t)
		mayOmit := slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool { return f.Anonymous || !f.IsExported() })
		return mayOmit || marshalsByPointer(t) || slices.ContainsFunc(stored, func(f Field) bool { return mayLose(f.typ, seen) })
	}
	return t.Kind() == reflect.Interface
}

// mayHide reports whether a struct has fields of one name, or fields beside an embedded MarshalJSON.
func mayHide(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	if marshalsItself(t) {
		return embedsEncoder(t) && t.NumField() > 1
	}
	_, ambiguous := jsonFields(t)
	return len(ambiguous) > 0
}
