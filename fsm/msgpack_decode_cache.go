package fsm

import "reflect"

// memo caches the encoded fields of the last decoded value. Adjacent rows in a snapshot differ in
// few fields, so a restore decodes each row on top of the previous one and skips the fields that
// are equal. Rows then share the values behind pointers and slices, which are immutable.
type memo struct {
	// encoded is empty if the field was omitted.
	encoded []byte
	// changed is true if the last two values differ.
	changed bool
	// stored and fields are set for a struct.
	stored []storedField
	fields []memo
}

func newMemo(t reflect.Type) memo {
	if t.Kind() != reflect.Struct {
		return memo{}
	}
	m := memo{stored: fieldsOf(t)}
	for _, f := range m.stored {
		m.fields = append(m.fields, newMemo(t.FieldByIndex(f.index).Type))
	}
	return m
}

// decode is like decodeMsgpack, for a struct that is zero on the first call and unmodified between
// calls. After an error, neither the struct nor the memo is usable.
func (m *memo) decode(data []byte, to any) error {
	v := reflect.ValueOf(to).Elem()
	if m.stored == nil {
		*m = newMemo(v.Type())
	}
	d := decoder{in: data}
	d.fields(v, m)
	return d.end()
}

// forget records that the field was omitted.
func (m *memo) forget() {
	m.changed, m.encoded = len(m.encoded) > 0, m.encoded[:0]
	for i := 0; m.changed && i < len(m.fields); i++ {
		m.fields[i].forget()
	}
}

// field returns the memo of the field with the given storedField.name.
func (m *memo) field(name string) *memo {
	for i := range m.stored {
		if m.stored[i].name == name {
			return &m.fields[i]
		}
	}
	panic("no stored field " + name)
}

// sameWhereChanged compares two structs, but only in the fields that differ between the last two
// decoded values.
func (m *memo) sameWhereChanged(a, b reflect.Value) bool {
	switch {
	case m.stored != nil:
	case a.IsZero() || b.IsZero():
		return a.IsZero() && b.IsZero()
	case a.Kind() == reflect.Slice && a.Len() == b.Len() && a.Pointer() == b.Pointer():
		return true
	default:
		return reflect.DeepEqual(a.Addr().Interface(), b.Addr().Interface())
	}
	for i := range m.fields {
		if f := &m.stored[i]; m.fields[i].changed && !m.fields[i].sameWhereChanged(f.of(a), f.of(b)) {
			return false
		}
	}
	return true
}
