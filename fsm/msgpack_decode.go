package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxMsgpackDepth limits the nesting of structs and lists. A template in a registration needs 3
// levels for each of its registry.MaxSelectorDepth levels, plus 12.
const maxMsgpackDepth = 3*registry.MaxSelectorDepth + 16

// errNotCanonical is returned for bytes that the encoder would not have written: fields out of
// order, a zero that is not omitted, an integer wider than necessary, or trailing bytes. Libraries
// accept all of these silently, and replicas could diverge if two versions read them differently.
var errNotCanonical = errors.New("not in canonical form")

// decodeMsgpack decodes a stored struct into the value that to points to. It rejects input that
// would not re-encode to the same bytes, and any field or enum value unknown to this version.
func decodeMsgpack(data []byte, to any) error {
	d := decoder{in: data}
	v := reflect.ValueOf(to).Elem()
	v.SetZero()
	d.value(v)
	return d.end()
}

func (d *decoder) end() error {
	if d.err == nil && len(d.in) > 0 {
		return errNotCanonical
	}
	return d.err
}

// decoder reads canonical msgpack as written by encoder. After an error it reads zeros.
type decoder struct {
	in    []byte
	err   error
	depth int
}

func (d *decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
	d.in = nil
}

// take returns the next n bytes, or nil if the input is too short.
func (d *decoder) take(n int) []byte {
	if n > len(d.in) {
		d.fail(io.ErrUnexpectedEOF)
		return nil
	}
	taken := d.in[:n]
	d.in = d.in[n:]
	return taken
}

// bigEndian reads an unsigned integer of the given width.
func (d *decoder) bigEndian(bytes int) (n uint64) {
	for _, b := range d.take(bytes) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (d *decoder) value(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		d.fields(v, nil)
	case reflect.Pointer:
		if !d.isNil() {
			v.Set(reflect.New(v.Type().Elem()))
			d.value(v.Elem())
		}
	case reflect.String:
		v.SetString(string(d.take(d.length(0xa0, 31, 0xd9, 0xda, 0xdb))))
	case reflect.Array: // of bytes
		if data := d.take(d.length(0, 0, 0xc4, 0xc5, 0xc6)); copy(v.Bytes(), data) != v.Len() || len(data) != v.Len() {
			d.fail(errNotCanonical)
		}
	case reflect.Slice:
		switch {
		case d.isNil():
		case v.Type().Elem().Kind() == reflect.Uint8:
			data := d.take(d.length(0, 0, 0xc4, 0xc5, 0xc6))
			own := make([]byte, len(data)) // a copy, or the whole entry would stay in memory
			copy(own, data)
			v.SetBytes(own)
		case d.enter():
			d.list(v)
			d.depth--
		}
	case reflect.Bool:
		switch d.bigEndian(1) {
		case 0xc2:
		case 0xc3:
			v.SetBool(true)
		default:
			d.fail(errNotCanonical)
		}
	default:
		n := d.number()
		if v.OverflowUint(n) {
			d.fail(errNotCanonical)
		}
		v.SetUint(n)
	}
}

// enter starts a struct or list, enforcing the depth limit.
func (d *decoder) enter() bool {
	if d.depth == maxMsgpackDepth {
		d.fail(errors.New("nested too deep"))
		return false
	}
	d.depth++
	return true
}

func (d *decoder) isNil() bool {
	if len(d.in) == 0 || d.in[0] != 0xc0 {
		return false
	}
	d.in = d.in[1:]
	return true
}

// length reads the length of a string, list or map. A length up to most is packed into the first
// byte with the tag short. A longer one follows in one, two or four bytes, after the tag of that
// name; the tag is 0 if the type has no such form. Every element takes at least one byte, so a
// length greater than the remaining input is an error.
func (d *decoder) length(short, most, one, two, four byte) int {
	var n, least uint64
	if most > 0 {
		least = uint64(most) + 1
	}
	switch first := byte(d.bigEndian(1)); {
	case first == 0: // not a valid tag
		d.fail(errNotCanonical)
	case most > 0 && first&^most == short:
		return int(first & most)
	case first == one:
		n = d.bigEndian(1)
	case first == two:
		n = d.bigEndian(2)
		if one != 0 {
			least = 1 << 8
		}
	case first == four:
		n, least = d.bigEndian(4), 1<<16
	default:
		d.fail(errNotCanonical)
	}
	if n < least {
		d.fail(errNotCanonical)
	}
	if n > uint64(len(d.in)) {
		d.fail(io.ErrUnexpectedEOF)
		return 0
	}
	return int(n)
}

func (d *decoder) number() uint64 {
	first := d.bigEndian(1)
	if first <= 0x7f {
		return first
	}
	if first < 0xcc || first > 0xcf {
		d.fail(errNotCanonical)
		return 0
	}
	size := first - 0xcc
	n := d.bigEndian(1 << size)
	if n < [...]uint64{1 << 7, 1 << 8, 1 << 16, 1 << 32}[size] {
		d.fail(errNotCanonical)
	}
	return n
}

// list reads a list. It grows the slice as elements arrive, so a corrupt length cannot force an
// allocation much larger than the input.
func (d *decoder) list(v reflect.Value) {
	n := d.length(0x90, 15, 0, 0xdc, 0xdd)
	room := min(n, 16)
	if d.depth <= 2 { // a command's own list, which cannot be nested to multiply the allocation
		room = min(n, max(16, 4*len(d.in)/max(1, int(v.Type().Elem().Size()))))
	}
	v.Set(reflect.MakeSlice(v.Type(), room, room))
	for i := 0; i < n && d.err == nil; i++ {
		if i == room {
			room = min(n, 8*room)
			longer := reflect.MakeSlice(v.Type(), room, room)
			reflect.Copy(longer, v)
			v.Set(longer)
		}
		d.value(v.Index(i))
	}
}

// fields reads a struct into v, which is either zero or holds the value that m describes.
func (d *decoder) fields(v reflect.Value, m *memo) {
	if !d.enter() {
		return
	}
	if m == nil {
		m = &memo{stored: fieldsOf(v.Type())}
	}
	next := 0 // the first field not yet read
	for range d.length(0x80, 15, 0, 0xde, 0) {
		if len(d.in) == 0 {
			d.fail(io.ErrUnexpectedEOF)
			return
		}
		key := d.take(1 + int(d.in[0]&31))
		place := next
		for place < len(m.stored) && m.stored[place].key != string(key) {
			place++
		}
		if place == len(m.stored) {
			d.unknownField(v.Type(), key)
			return
		}
		d.leaveOut(v, m, next, place)
		next = place + 1
		if m.fields == nil {
			d.field(v, &m.stored[place], nil)
		} else {
			d.fieldIfChanged(v, &m.stored[place], &m.fields[place])
		}
	}
	d.leaveOut(v, m, next, len(m.stored))
	d.depth--
}

func (d *decoder) fieldIfChanged(v reflect.Value, f *storedField, m *memo) {
	// The encoding is prefix-free, so a matching prefix is an equal value.
	if m.changed = len(m.encoded) == 0 || !bytes.HasPrefix(d.in, m.encoded); !m.changed {
		d.in = d.in[len(m.encoded):]
		return
	}
	before := d.in
	d.field(v, f, m)
	m.encoded = append(m.encoded[:0], before[:len(before)-len(d.in)]...)
}

func (d *decoder) field(v reflect.Value, f *storedField, m *memo) {
	field := f.of(v)
	switch {
	case m == nil:
		d.value(field)
	case m.stored != nil:
		d.fields(field, m)
	default:
		field.SetZero()
		d.value(field)
	}
	switch {
	case d.err != nil:
	case f.omitEmpty && isEmpty(field):
		d.fail(errNotCanonical)
	case f.words != nil && field.Uint() >= uint64(len(f.words)):
		d.fail(fmt.Errorf("%s has no enum value %d", field.Type().Name(), field.Uint()))
	}
}

// leaveOut checks that the fields in [from, to) may be omitted, and clears their previous values.
func (d *decoder) leaveOut(v reflect.Value, m *memo, from, to int) {
	for i := from; i < to; i++ {
		if !m.stored[i].omitEmpty {
			d.fail(errNotCanonical)
		}
		if m.fields != nil {
			m.fields[i].forget()
			if m.fields[i].changed {
				m.stored[i].of(v).SetZero()
			}
		}
	}
}

// unknownField distinguishes a field from a newer version from a known field that is out of order.
func (d *decoder) unknownField(t reflect.Type, key []byte) {
	if len(key) == 0 || key[0]&^31 != 0xa0 || slices.ContainsFunc(fieldsOf(t), func(f storedField) bool { return f.key == string(key) }) {
		d.fail(errNotCanonical)
		return
	}
	d.fail(fmt.Errorf("%s has no field %s", t.Name(), key[1:]))
}
