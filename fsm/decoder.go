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

// maxMsgpackDepth bounds how deep structs and lists nest. A template of
// registry.MaxSelectorDepth inside a registration needs 3 for each of its levels,
// and 12.
const maxMsgpackDepth = 3*registry.MaxSelectorDepth + 16

// errNotCanonical is returned for bytes that this program would not have written: fields
// out of order, a zero that is not left out, a wider number than needed, bytes left
// over. Libraries read all of these silently, and two versions that read different
// things would let replicas disagree.
var errNotCanonical = errors.New("not in canonical form")

// decodeMsgpack decodes a stored struct into the one at an address. It refuses
// whatever would not encode to the same bytes again, and every field and word that
// this program does not know.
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

// decoder reads what encoder writes, and checks on the way that encoder would write
// it so. After an error it reads zeros.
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

// take returns the next bytes, none if there are not so many.
func (d *decoder) take(n int) []byte {
	if n > len(d.in) {
		d.fail(io.ErrUnexpectedEOF)
		return nil
	}
	taken := d.in[:n]
	d.in = d.in[n:]
	return taken
}

// bigEndian reads a number of so many bytes.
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

// enter begins a struct or a list.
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

// length reads the length of a text, a list or a map. Up to most it is in the first byte,
// together with the bits short; else it is in one, two or four bytes behind the first byte,
// which is then one, two or four. A form that the type lacks is 0. Each element takes a byte
// at least, so a length above the number of bytes that are left is an error.
func (d *decoder) length(short, most, one, two, four byte) int {
	var n, least uint64
	if most > 0 {
		least = uint64(most) + 1
	}
	switch first := byte(d.bigEndian(1)); {
	case first == 0: // no length begins so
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

// list reads a list. It makes room as the elements come, so that a false length takes no
// memory.
func (d *decoder) list(v reflect.Value) {
	n := d.length(0x90, 15, 0, 0xdc, 0xdd)
	room := min(n, 16)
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

// fields reads a struct. It is zero, or holds the value that a memo describes.
func (d *decoder) fields(v reflect.Value, m *memo) {
	if !d.enter() {
		return
	}
	if m == nil {
		m = &memo{stored: fieldsOf(v.Type())}
	}
	next := 0 // the first field that was not read yet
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
		if next = place + 1; m.fields == nil {
			d.field(v, &m.stored[place], nil)
		} else {
			d.fieldIfChanged(v, &m.stored[place], &m.fields[place])
		}
	}
	d.leaveOut(v, m, next, len(m.stored))
	d.depth--
}

func (d *decoder) fieldIfChanged(v reflect.Value, f *storedField, m *memo) {
	// No encoded value is the beginning of another one.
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
		d.fail(fmt.Errorf("%s has no word for the number %d", field.Type().Name(), field.Uint()))
	}
}

// leaveOut checks that some fields may be left out, and clears their last values.
func (d *decoder) leaveOut(v reflect.Value, m *memo, from, to int) {
	for i := from; i < to; i++ {
		if !m.stored[i].omitEmpty {
			d.fail(errNotCanonical)
		}
		if m.fields != nil {
			if m.fields[i].forget(); m.fields[i].changed {
				m.stored[i].of(v).SetZero()
			}
		}
	}
}

// unknownField tells a field of a later version from one that stands in the wrong
// place.
func (d *decoder) unknownField(t reflect.Type, key []byte) {
	if len(key) == 0 || key[0]&^31 != 0xa0 || slices.ContainsFunc(fieldsOf(t), func(f storedField) bool { return f.key == string(key) }) {
		d.fail(errNotCanonical)
		return
	}
	d.fail(fmt.Errorf("%s has no field %s", t.Name(), key[1:]))
}
