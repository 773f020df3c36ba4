package wire

import (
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

// messageFields caches the message-typed fields of each message type.
var messageFields sync.Map

func nestedFields(d protoreflect.MessageDescriptor) []protoreflect.FieldDescriptor {
	if fields, ok := messageFields.Load(d); ok {
		return fields.([]protoreflect.FieldDescriptor)
	}
	var fields []protoreflect.FieldDescriptor
	for i := range d.Fields().Len() {
		if field := d.Fields().Get(i); field.Message() != nil {
			fields = append(fields, field)
		}
	}
	messageFields.Store(d, fields)
	return fields
}

// unknownField returns the number of the first unknown field, or 0, and the
// message that has it.
func unknownField(m protoreflect.Message) (protoreflect.Name, protowire.Number) {
	if unknown := m.GetUnknown(); len(unknown) > 0 {
		number, _, _ := protowire.ConsumeTag(unknown)
		return m.Descriptor().Name(), number
	}
	for _, field := range nestedFields(m.Descriptor()) {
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
