// Package footprint computes how much memory a request takes once it is decoded, before it is
// decoded. It rejects only what no valid request has. See ADR 0042.
package footprint

import (
	"reflect"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// MaxBytes limits the decoded size of a request. The largest valid one is an AdvanceJobs with
	// nothing but waits.
	MaxBytes = 70 << 20
	// MaxAnonymousBytes limits the encoded size of a request whose caller has not authenticated. It fits
	// every ReadStream, even in JSON with each character escaped.
	MaxAnonymousBytes = 8 << 10
	// maxDepth limits the nesting of messages. A selector takes three levels for each of its own.
	maxDepth = 8 * registry.MaxSelectorDepth
	// valueBytes is what a string header, a list element or the box of an optional field takes.
	valueBytes = 16
)

// Of returns the decoded size of a request in Protobuf's encoding. It measures malformed bytes as
// far as a decoder would get, and leaves the error to that. Errors: TooLarge, InvalidArgument,
// Unsupported.
func Of(request protoreflect.MessageDescriptor, encoded []byte) (int, *registry.Error) {
	meter := Meter{bytes: len(encoded)}
	if refused := meter.message(shapeOf(request), encoded, 1); refused != nil {
		return 0, refused
	}
	return meter.bytes, meter.check()
}

// Meter adds up the decoded size of one request.
type Meter struct{ bytes int }

// AddList accounts for a list that a decoder of another encoding is about to allocate. Errors:
// TooLarge, InvalidArgument.
func (m *Meter) AddList(list protoreflect.FieldDescriptor, length int) *registry.Error {
	if refused := checkLength(list, length); refused != nil {
		return refused
	}
	m.bytes += length * valueBytes
	if element := list.Message(); element != nil {
		m.bytes += length * shapeOf(element).bytes
	}
	return m.check()
}

func (m *Meter) check() *registry.Error {
	if m.bytes <= MaxBytes {
		return nil
	}
	return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: new(uint64(MaxBytes)), Value: new(uint64(m.bytes))},
		"the request takes %d bytes once it is decoded, more than the %d allowed: split it", m.bytes, MaxBytes)
}

func (m *Meter) message(s *shape, encoded []byte, depth int) *registry.Error {
	if depth > maxDepth {
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: new(uint64(maxDepth)), Value: new(uint64(depth))},
			"the request is nested more than %d levels deep", maxDepth)
	}
	m.bytes += s.bytes
	var lengths [maxLists]int
	for len(encoded) > 0 {
		number, wireType, tagBytes := protowire.ConsumeTag(encoded)
		if tagBytes < 0 {
			break
		}
		// No message has a group, and a decoder would recurse into an unknown one to skip it.
		if wireType == protowire.StartGroupType {
			return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: string(s.name)}, "field %d of %s is a group, which this node does not know", number, s.name)
		}
		encoded = encoded[tagBytes:]
		size := protowire.ConsumeFieldValue(number, wireType, encoded)
		if size < 0 {
			break
		}
		m.bytes += valueBytes
		if wireType == protowire.BytesType && int(number) < len(s.fields) {
			value, _ := protowire.ConsumeBytes(encoded)
			if refused := m.field(&s.fields[number], value, &lengths, depth); refused != nil {
				return refused
			}
		}
		encoded = encoded[size:]
	}
	for i, list := range s.lists {
		if refused := checkLength(list, lengths[i]); refused != nil {
			return refused
		}
	}
	return nil
}

func (m *Meter) field(f *field, value []byte, lengths *[maxLists]int, depth int) *registry.Error {
	if f.packed {
		m.bytes += len(value) * valueBytes // a number takes at least a byte
	}
	if f.message == nil {
		return nil
	}
	if f.isList {
		lengths[f.list]++
	}
	return m.message(f.message, value, depth+1)
}

// shape is what a measurement needs to know of a message type, in a form that is faster to read
// than its descriptor.
type shape struct {
	name protoreflect.Name
	// bytes is the size of the Go struct.
	bytes int
	// fields is indexed by field number.
	fields []field
	// lists has the repeated fields of a message type.
	lists []protoreflect.FieldDescriptor
}

// maxLists is how many lists of messages one type may have, so that their lengths fit on the stack.
const maxLists = 4

type field struct {
	// message is nil for a field of another type.
	message *shape
	// list is the field's index in shape.lists, if isList is set.
	list   int
	isList bool
	packed bool
}

// shapes caches the shapes by their descriptors.
var shapes sync.Map

func shapeOf(message protoreflect.MessageDescriptor) *shape {
	s, ok := shapes.Load(message)
	if !ok {
		s, _ = shapes.LoadOrStore(message, newShape(message, make(map[protoreflect.FullName]*shape)))
	}
	return s.(*shape)
}

// newShape builds a shape. known has those that are being built, because a selector contains itself.
func newShape(message protoreflect.MessageDescriptor, known map[protoreflect.FullName]*shape) *shape {
	if s := known[message.FullName()]; s != nil {
		return s
	}
	s := &shape{name: message.Name()}
	known[message.FullName()] = s
	if goType, err := protoregistry.GlobalTypes.FindMessageByName(message.FullName()); err == nil {
		s.bytes = int(reflect.TypeOf(goType.Zero().Interface()).Elem().Size())
	}
	for i := range message.Fields().Len() {
		described := message.Fields().Get(i)
		f := field{packed: described.IsPacked()}
		if described.Message() != nil {
			f.message = newShape(described.Message(), known)
		}
		if f.message != nil && described.IsList() {
			f.list, f.isList = len(s.lists), true
			s.lists = append(s.lists, described)
		}
		for len(s.fields) <= int(described.Number()) {
			s.fields = append(s.fields, field{})
		}
		s.fields[described.Number()] = f
	}
	return s
}
