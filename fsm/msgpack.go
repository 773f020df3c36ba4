package fsm

import (
	"encoding/binary"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-registry/holdfast/registry"
)

// A stored struct is a msgpack map from the numbers in its tags, which are
// texts and in the order of texts, to its values. Empty values are left out where
// the tag says so; numbers and lengths take as few bytes as they can. So a struct has
// one encoding only, and decoder refuses all others.

// appendMsgpack appends the encoding of a stored struct, given by its address.
func appendMsgpack(dst []byte, v any) []byte {
	e := encoder{out: dst}
	e.value(reflect.ValueOf(v))
	return e.out
}

// encoder writes values of the types that stored structs have, and notes which
// format they need.
type encoder struct {
	out []byte
	need
}

func (e *encoder) value(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		e.fields(v)
	case reflect.Pointer:
		if v.IsNil() {
			e.out = append(e.out, 0xc0)
		} else {
			e.value(v.Elem())
		}
	case reflect.String:
		if n := v.Len(); n <= 31 {
			e.out = append(e.out, 0xa0|byte(n))
		} else {
			e.length(n, 0xd9, 0xda, 0xdb)
		}
		e.out = append(e.out, v.String()...)
	case reflect.Array: // of bytes
		e.length(v.Len(), 0xc4, 0xc5, 0xc6)
		e.out = append(e.out, v.Bytes()...)
	case reflect.Slice:
		switch n := v.Len(); {
		case v.IsNil():
			e.out = append(e.out, 0xc0)
		case v.Type().Elem().Kind() == reflect.Uint8:
			e.length(n, 0xc4, 0xc5, 0xc6)
			e.out = append(e.out, v.Bytes()...)
		default:
			if n <= 15 {
				e.out = append(e.out, 0x90|byte(n))
			} else {
				e.length(n, 0, 0xdc, 0xdd)
			}
			e.elements(v)
		}
	case reflect.Bool:
		e.out = append(e.out, 0xc2)
		if v.Bool() {
			e.out[len(e.out)-1] = 0xc3
		}
	default:
		e.number(v.Uint())
	}
}

// maxReservedBytes limits the room that is reserved for the rest of a list.
const maxReservedBytes = 128 << 10

// elements writes the elements of a list. They tend to have one size, so the first tells how much room
// the others need, and the buffer is not copied again and again as it grows.
func (e *encoder) elements(v reflect.Value) {
	start := len(e.out)
	for i := range v.Len() {
		if i == 1 {
			e.out = slices.Grow(e.out, min(len(e.out)-start, maxReservedBytes/v.Len())*v.Len())
		}
		e.value(v.Index(i))
	}
}

// length writes a length in one, two or four bytes, behind the byte that says in how many.
// one is 0 for types without the short form.
func (e *encoder) length(n int, one, two, four byte) {
	switch {
	case n <= 0xff && one != 0:
		e.out = append(e.out, one, byte(n))
	case n <= 0xffff:
		e.out = binary.BigEndian.AppendUint16(append(e.out, two), uint16(n))
	default:
		e.out = binary.BigEndian.AppendUint32(append(e.out, four), uint32(n))
	}
}

func (e *encoder) number(n uint64) {
	switch {
	case n <= 0x7f:
		e.out = append(e.out, byte(n))
	case n <= 0xff:
		e.out = append(e.out, 0xcc, byte(n))
	case n <= 0xffff:
		e.out = binary.BigEndian.AppendUint16(append(e.out, 0xcd), uint16(n))
	case n <= 0xffffffff:
		e.out = binary.BigEndian.AppendUint32(append(e.out, 0xce), uint32(n))
	default:
		e.out = binary.BigEndian.AppendUint64(append(e.out, 0xcf), n)
	}
}

func (e *encoder) fields(v reflect.Value) {
	fields := fieldsOf(v.Type())
	start, count := len(e.out), 0
	e.out = append(e.out, 0x80)
	for i := range fields {
		f := &fields[i]
		field := f.of(v)
		if f.omitEmpty && isEmpty(field) {
			continue
		}
		if f.format > e.format {
			e.need = need{f.format, f.name}
		}
		if f.words != nil {
			if n := field.Uint(); n < uint64(len(f.words)) && f.words[n] > e.format {
				e.need = need{f.words[n], field.Interface().(registry.Word).String()}
			}
		}
		e.out = append(e.out, f.key...)
		e.value(field)
		count++
	}
	if count <= 15 {
		e.out[start] |= byte(count)
	} else {
		e.out[start] = 0xde
		e.out = slices.Insert(e.out, start+1, 0, byte(count))
	}
}

func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Slice:
		return v.Len() == 0
	case reflect.Struct:
		for i := range v.NumField() {
			if !isEmpty(v.Field(i)) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// storedField is a field that is written.
type storedField struct {
	// name is "Struct.Field".
	name string
	// index leads to the field, through one struct that is embedded in this one.
	index []int
	// key is the number in its tag, as it is written.
	key       string
	omitEmpty bool
	// format is the first format that has the field, 0 for format 1.
	format uint32
	// words has the first format of each word of an enumeration, by its number. It is nil
	// for all other types.
	words []uint32
}

// of returns the field in a struct.
func (f *storedField) of(v reflect.Value) reflect.Value {
	v = v.Field(f.index[0])
	if len(f.index) > 1 {
		v = v.Field(f.index[1])
	}
	return v
}

// storedFields has the fields of each struct type that was written, in the order
// of their keys.
var storedFields sync.Map

func fieldsOf(t reflect.Type) []storedField {
	if known, ok := storedFields.Load(t); ok {
		return known.([]storedField)
	}
	var fields []storedField
	for i := range t.NumField() {
		f := t.Field(i)
		number, options, _ := strings.Cut(f.Tag.Get("codec"), ",")
		options, later, _ := strings.Cut(options, ",format=")
		format, _ := strconv.ParseUint(later, 10, 32)
		switch {
		case number == "-" || !f.IsExported() && !f.Anonymous:
		case number == "":
			// The fields of an embedded struct without a number are stored as fields of this one.
			for _, inner := range fieldsOf(f.Type) {
				inner.index = []int{i, inner.index[0]}
				fields = append(fields, inner)
			}
		default:
			fields = append(fields, storedField{
				name: t.Name() + "." + f.Name, index: []int{i}, key: string([]byte{0xa0 | byte(len(number))}) + number,
				omitEmpty: options == "omitempty", format: uint32(format), words: wordsOf(f.Type),
			})
		}
	}
	slices.SortFunc(fields, func(a, b storedField) int { return strings.Compare(a.key[1:], b.key[1:]) })
	storedFields.Store(t, fields)
	return fields
}

// wordsOf makes storedField.words.
func wordsOf(t reflect.Type) []uint32 {
	if t.Kind() == reflect.Pointer || !t.Implements(reflect.TypeFor[registry.Word]()) {
		return nil
	}
	formats := []uint32{0} // 0 is no word
	for v := reflect.New(t).Elem(); ; {
		v.SetUint(uint64(len(formats)))
		word := v.Interface().(registry.Word)
		if !word.Known() {
			return formats
		}
		formats = append(formats, laterWords[word])
	}
}
