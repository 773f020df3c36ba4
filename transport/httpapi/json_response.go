package httpapi

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/pbjson"
)

// appendAnswer encodes a response. If its only field is a message, such as a record, that message
// is encoded without a wrapper.
func appendAnswer(dst []byte, m protoreflect.Message) ([]byte, error) {
	if fields := m.Descriptor().Fields(); fields.Len() == 1 {
		if field := fields.Get(0); field.Kind() == protoreflect.MessageKind && !field.IsList() {
			if !m.Has(field) {
				return append(dst, "null"...), nil
			}
			return appendMessage(dst, m.Get(field).Message())
		}
	}
	return appendMessage(dst, m)
}

func appendMessage(dst []byte, m protoreflect.Message) ([]byte, error) {
	return pbjson.Forms(answerForms).Append(dst, m)
}
