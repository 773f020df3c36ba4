package httpapi

import (
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// Labels are an object from keys to values, as in package registry.
func isLabels(field protoreflect.FieldDescriptor) bool {
	return field.Kind() == protoreflect.MessageKind && field.Message().FullName() == "holdfast.v1.Label"
}

func appendLabels(dst []byte, labels protoreflect.List) []byte {
	dst = append(dst, '{')
	for i := range labels.Len() {
		if i > 0 {
			dst = append(dst, ',')
		}
		label := labels.Get(i).Message().Interface().(*pb.Label)
		dst = jsontext.AppendString(append(jsontext.AppendString(dst, label.Key), ':'), label.Value)
	}
	return append(dst, '}')
}

// enumWord returns the JSON name of an enum value: READ_LEVEL_STALE is "stale".
func enumWord(value protoreflect.EnumValueDescriptor) string {
	none := value.Parent().(protoreflect.EnumDescriptor).Values().ByNumber(0).Name()
	return strings.ToLower(strings.TrimPrefix(string(value.Name()), strings.TrimSuffix(string(none), "UNSPECIFIED")))
}

func enumWords(enum protoreflect.EnumDescriptor) []string {
	var words []string
	for i := 1; i < enum.Values().Len(); i++ {
		words = append(words, enumWord(enum.Values().Get(i)))
	}
	return words
}

func enumNumber(enum protoreflect.EnumDescriptor, word string) (protoreflect.EnumNumber, bool) {
	for i := 1; i < enum.Values().Len(); i++ {
		if value := enum.Values().Get(i); enumWord(value) == word {
			return value.Number(), true
		}
	}
	return 0, false
}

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
	if form := answerForms[m.Descriptor().FullName()]; form != nil {
		value, err := form(m.Interface())
		if err != nil {
			return dst, err
		}
		text, err := registry.MarshalJSONText(value)
		return append(dst, text...), err
	}
	var err error
	dst = append(dst, '{')
	for i := range m.Descriptor().Fields().Len() {
		field := m.Descriptor().Fields().Get(i)
		if field.HasPresence() && !m.Has(field) {
			continue
		}
		if dst[len(dst)-1] != '{' {
			dst = append(dst, ',')
		}
		dst = append(strconv.AppendQuote(dst, string(field.Name())), ':')
		if dst, err = appendField(dst, field, m.Get(field)); err != nil {
			return dst, err
		}
	}
	return append(dst, '}'), nil
}

func appendField(dst []byte, field protoreflect.FieldDescriptor, value protoreflect.Value) ([]byte, error) {
	if !field.IsList() {
		return appendValue(dst, field, value)
	}
	// Released responses of other services have lists of pairs.
	if isLabels(field) && (strings.HasPrefix(field.ParentFile().Path(), "holdfast/v1/jobs") || field.Parent().Name() == "OpenQuestion") {
		return appendLabels(dst, value.List()), nil
	}
	if isAmounts(field) {
		return appendAmounts(dst, value.List()), nil
	}
	var err error
	dst = append(dst, '[')
	for i := range value.List().Len() {
		if i > 0 {
			dst = append(dst, ',')
		}
		if dst, err = appendValue(dst, field, value.List().Get(i)); err != nil {
			return dst, err
		}
	}
	return append(dst, ']'), nil
}

func appendAmounts(dst []byte, list protoreflect.List) []byte {
	dst = append(dst, '{')
	for i := range list.Len() {
		if i > 0 {
			dst = append(dst, ',')
		}
		amount := list.Get(i).Message().Interface().(*pb.Amount)
		dst = append(jsontext.AppendString(dst, amount.Unit), ':')
		dst = strconv.AppendUint(dst, amount.Value, 10)
	}
	return append(dst, '}')
}

func appendValue(dst []byte, field protoreflect.FieldDescriptor, value protoreflect.Value) ([]byte, error) {
	switch field.Kind() {
	case protoreflect.MessageKind:
		return appendMessage(dst, value.Message())
	case protoreflect.BytesKind: // raw JSON
		return append(dst, value.Bytes()...), nil
	case protoreflect.EnumKind:
		number := value.Enum()
		if described := field.Enum().Values().ByNumber(number); described != nil {
			return jsontext.AppendString(dst, enumWord(described)), nil
		}
		return strconv.AppendInt(dst, int64(number), 10), nil
	case protoreflect.StringKind:
		return jsontext.AppendString(dst, value.String()), nil
	default:
		return append(dst, value.String()...), nil
	}
}
