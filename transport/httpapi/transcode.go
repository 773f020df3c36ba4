package httpapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func invalid(field, format string, args ...any) *registry.Error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)
}

// readObject decodes a JSON object into a message. path locates the object in the request, and is
// "" for the request itself. Errors: InvalidArgument.
func readObject(m protoreflect.Message, raw json.RawMessage, path string) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil || members == nil {
		if path == "" {
			return invalid("", "the request is not a JSON object: %v", cmp.Or(err, errors.New("it is null")))
		}
		return invalid(path, "%s: expected an object", path)
	}
	for name, value := range members {
		at := name
		if path != "" {
			at = path + "." + name
		}
		field := m.Descriptor().Fields().ByName(protoreflect.Name(name))
		if field == nil {
			return invalid(at, "%s: unknown field", at)
		}
		if string(value) == "null" && field.Kind() != protoreflect.BytesKind { // raw JSON may be null
			continue
		}
		if of := field.ContainingOneof(); of != nil && m.WhichOneof(of) != nil {
			return invalid(at, "%s: cannot be combined with %s", at, m.WhichOneof(of).Name())
		}
		if err := readField(m, field, value, at); err != nil {
			return err
		}
	}
	return nil
}

func readField(m protoreflect.Message, field protoreflect.FieldDescriptor, raw json.RawMessage, at string) error {
	if !field.IsList() {
		value, err := readValue(m.NewField(field), field, raw, at)
		if err == nil {
			m.Set(field, value)
		}
		return err
	}
	if isLabels(field) {
		return readLabels(m, field, raw, at)
	}
	var elements []json.RawMessage
	if json.Unmarshal(raw, &elements) != nil {
		return invalid(at, "%s: expected an array", at)
	}
	list := m.Mutable(field).List()
	for i, element := range elements {
		value, err := readValue(list.NewElement(), field, element, at+"["+strconv.Itoa(i)+"]")
		if err != nil {
			return err
		}
		list.Append(value)
	}
	return nil
}

// readValue decodes one value. into is a new, empty value of the field's type.
func readValue(into protoreflect.Value, field protoreflect.FieldDescriptor, raw json.RawMessage, at string) (protoreflect.Value, error) {
	switch field.Kind() {
	case protoreflect.MessageKind:
		form := requestForms[field.Message().FullName()]
		if form == nil {
			return into, readObject(into.Message(), raw, at)
		}
		message, err := form(raw)
		if err != nil {
			refusal := registry.AsError(err)
			if refusal.Fields.Field != "" {
				refusal.Fields.Field = "." + refusal.Fields.Field
			}
			refusal.Fields.Field = at + refusal.Fields.Field
			refusal.Message = at + ": " + refusal.Message
			return into, refusal
		}
		return protoreflect.ValueOfMessage(message.ProtoReflect()), nil
	case protoreflect.BytesKind: // raw JSON
		return protoreflect.ValueOfBytes(raw), nil
	case protoreflect.EnumKind:
		var word string
		if json.Unmarshal(raw, &word) == nil {
			if number, ok := enumNumber(field.Enum(), word); ok {
				return protoreflect.ValueOfEnum(number), nil
			}
		}
		return into, invalid(at, "%s: %s is not one of %s", at, raw, strings.Join(enumWords(field.Enum()), ", "))
	default:
		return readScalar(field, raw, at)
	}
}

func readScalar(field protoreflect.FieldDescriptor, raw json.RawMessage, at string) (protoreflect.Value, error) {
	into := map[protoreflect.Kind]any{
		protoreflect.StringKind: new(string), protoreflect.BoolKind: new(bool), protoreflect.Uint64Kind: new(uint64),
		protoreflect.Int64Kind: new(int64), protoreflect.Uint32Kind: new(uint32),
	}[field.Kind()]
	if err := json.Unmarshal(raw, into); err != nil {
		return protoreflect.Value{}, invalid(at, "%s: expected a %s", at, field.Kind())
	}
	switch value := into.(type) {
	case *string:
		return protoreflect.ValueOfString(*value), nil
	case *bool:
		return protoreflect.ValueOfBool(*value), nil
	case *uint64:
		return protoreflect.ValueOfUint64(*value), nil
	case *int64:
		return protoreflect.ValueOfInt64(*value), nil
	default:
		return protoreflect.ValueOfUint32(*into.(*uint32)), nil
	}
}

// Labels are an object from keys to values, as in package registry.
func isLabels(field protoreflect.FieldDescriptor) bool {
	return field.Kind() == protoreflect.MessageKind && field.Message().FullName() == "holdfast.v1.Label"
}

func readLabels(m protoreflect.Message, field protoreflect.FieldDescriptor, raw json.RawMessage, at string) error {
	var policy registry.ProcessPolicy
	if err := policy.UnmarshalJSON([]byte(`{"labels":` + string(raw) + `}`)); err != nil {
		return invalid(at, "%s: %v", at, err)
	}
	list := m.Mutable(field).List()
	for _, label := range policy.Labels {
		element := list.NewElement()
		fields := element.Message().Descriptor().Fields()
		element.Message().Set(fields.ByName("key"), protoreflect.ValueOfString(label.Key))
		element.Message().Set(fields.ByName("value"), protoreflect.ValueOfString(label.Value))
		list.Append(element)
	}
	return nil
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
	if isLabels(field) && strings.HasPrefix(field.ParentFile().Path(), "holdfast/v1/jobs") {
		return appendLabels(dst, value.List()), nil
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
