package wire

import (
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// CheckKnown returns Unsupported if a request has a field that this version does not know. Protobuf
// would ignore the field, and the caller would assume that it took effect.
func CheckKnown(request proto.Message) *registry.Error {
	message, number := unknownField(request.ProtoReflect())
	if number == 0 {
		return nil
	}
	return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: string(message)},
		"this node does not know field %d of %s because it runs an older version than the client: nothing was changed; upgrade all nodes first", number, message)
}

// nesting lists where a message type may have other messages.
type nesting struct {
	fields []protoreflect.FieldDescriptor
	// oneofs are apart, because asking for the one field that is set is faster than trying all.
	oneofs []protoreflect.OneofDescriptor
}

// nestings caches the nesting of each message type.
var nestings sync.Map

func nestingOf(d protoreflect.MessageDescriptor) *nesting {
	if known, ok := nestings.Load(d); ok {
		return known.(*nesting)
	}
	n := new(nesting)
	for i := range d.Fields().Len() {
		switch field := d.Fields().Get(i); {
		case field.Message() == nil:
		case field.ContainingOneof() == nil:
			n.fields = append(n.fields, field)
		case !slices.Contains(n.oneofs, field.ContainingOneof()):
			n.oneofs = append(n.oneofs, field.ContainingOneof())
		}
	}
	nestings.Store(d, n)
	return n
}

// unknownField returns the number of the first unknown field, or 0, and the
// message that has it.
func unknownField(m protoreflect.Message) (protoreflect.Name, protowire.Number) {
	if unknown := m.GetUnknown(); len(unknown) > 0 {
		number, _, _ := protowire.ConsumeTag(unknown)
		return m.Descriptor().Name(), number
	}
	nested := nestingOf(m.Descriptor())
	for _, oneof := range nested.oneofs {
		if field := m.WhichOneof(oneof); field != nil && field.Message() != nil {
			if name, number := unknownField(m.Get(field).Message()); number != 0 {
				return name, number
			}
		}
	}
	for _, field := range nested.fields {
		switch {
		case !m.Has(field):
		case field.IsList():
			for list, i := m.Get(field).List(), 0; i < list.Len(); i++ {
				if name, number := unknownField(list.Get(i).Message()); number != 0 {
					return name, number
				}
			}
		default:
			if name, number := unknownField(m.Get(field).Message()); number != 0 {
				return name, number
			}
		}
	}
	return "", 0
}
