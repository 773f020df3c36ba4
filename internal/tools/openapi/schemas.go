package main

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file mirrors json_request.go and json_response.go in transport/httpapi. The tests of that
// package check every message against the document.

const (
	errorSchema = "Error"

	errorMessage    = "holdfast.v1.ErrorDetail"
	jobErrorMessage = "holdfast.v1.JobError"
	labelMessage    = "holdfast.v1.Label"
	amountMessage   = "holdfast.v1.Amount"
	// plainKindsField was released as required, but is empty for a worker that has only workflows.
	plainKindsField = "holdfast.v1.JobWorker.kinds"

	// The trailing comments that mark a field, which call.proto defines.
	markRequired = "required"
	markAlways   = "always there"
)

// usage says where a message or enum occurs.
type usage struct {
	descriptor        protoreflect.Descriptor
	request, response bool
	// unspecified is set for an enum whose zero value a response can have.
	unspecified bool
}

// schemas holds the messages and enums that a service uses, by the name of their schema.
type schemas struct {
	used map[string]*usage
	errs []error
}

func newSchemas(service protoreflect.ServiceDescriptor) *schemas {
	s := &schemas{used: make(map[string]*usage)}
	for _, method := range all(service.Methods()) {
		s.visit(method.Input(), false)
		s.visit(responseBody(method), true)
	}
	if s.used[errorSchema] == nil {
		s.errs = append(s.errs, fmt.Errorf("no response has an %s, from which the error object is described", errorMessage))
	}
	return s
}

func (s *schemas) visit(descriptor protoreflect.Descriptor, response bool) *usage {
	u := s.used[nameOf(descriptor)]
	if u == nil {
		u = &usage{descriptor: descriptor}
		s.used[nameOf(descriptor)] = u
	}
	seen := &u.request
	if response {
		seen = &u.response
	}
	message, isMessage := descriptor.(protoreflect.MessageDescriptor)
	again := *seen
	*seen = true
	if again || !isMessage {
		return u
	}
	for _, field := range all(message.Fields()) {
		switch {
		case field.Enum() != nil && !isErrorCode(field):
			enum := s.visit(field.Enum(), response)
			enum.unspecified = enum.unspecified || response && !field.HasPresence() && mark(field) != markAlways
		case field.Message() != nil && !isListOf(field, labelMessage) && !isListOf(field, amountMessage):
			s.visit(field.Message(), response)
		}
	}
	return u
}

func (s *schemas) components() (object, error) {
	var components object
	for _, name := range slices.Sorted(maps.Keys(s.used)) {
		switch u := s.used[name]; descriptor := u.descriptor.(type) {
		case protoreflect.MessageDescriptor:
			components = append(components, entry{name, s.message(descriptor, u)})
		case protoreflect.EnumDescriptor:
			components = append(components, entry{name, enum(descriptor, u)})
		}
	}
	return components, errors.Join(s.errs...)
}

func (s *schemas) message(message protoreflect.MessageDescriptor, u *usage) object {
	var properties object
	var required []string
	// JobError was released as a response, so generated clients rely on having its fields.
	complete := !u.request || message.FullName() == jobErrorMessage
	for _, field := range all(message.Fields()) {
		// A response omits only the fields that have presence. A message that is also used in
		// requests keeps one schema, so that generated clients can send it back.
		needed := u.request && mark(field) == markRequired
		if needed || complete && (!field.HasPresence() || mark(field) == markAlways) {
			required = append(required, string(field.Name()))
		}
		properties = append(properties, entry{string(field.Name()), append(s.field(field, needed), entry{"description", fieldComment(field)})})
	}
	description := comment(message)
	if message.FullName() == errorMessage {
		description = "Error says why a call, or its part for one attempt, has failed."
	}
	schema := object{{"type", "object"}, {"description", description}, {"properties", properties}, {"required", required}}
	// Responses may gain fields. Saying so with true would turn their Kotlin classes into maps.
	if !u.response {
		schema = append(schema, entry{"additionalProperties", false})
	}
	return append(schema, s.oneOf(message)...)
}

// oneOf requires exactly one field of the message's oneof, if it has one.
func (s *schemas) oneOf(message protoreflect.MessageDescriptor) object {
	oneofs := slices.DeleteFunc(all(message.Oneofs()), protoreflect.OneofDescriptor.IsSynthetic)
	if len(oneofs) == 0 {
		return nil
	}
	if len(oneofs) > 1 {
		s.errs = append(s.errs, fmt.Errorf("%s: more than one oneof is not supported", message.FullName()))
	}
	var choices []object
	for _, field := range all(oneofs[0].Fields()) {
		choices = append(choices, object{{"required", []protoreflect.Name{field.Name()}}})
	}
	// Generators skip a condition. A plain oneOf looks like a union of types, whose Kotlin class is empty.
	return object{{"if", object{{"type", "object"}}}, {"then", object{{"oneOf", choices}}}}
}

// field returns the schema of a field. A required field must not have its zero value, which the
// server cannot tell from an absent one.
func (s *schemas) field(field protoreflect.FieldDescriptor, required bool) object {
	switch {
	case isListOf(field, amountMessage):
		return object{{"type", "object"}, {"additionalProperties", object{{"type", "integer"}, {"format", "int64"}, {"minimum", 0}}}}
	case isListOf(field, labelMessage):
		return object{{"type", "object"}, {"additionalProperties", object{{"type", "string"}}}, {"maxProperties", registry.MaxLabels}}
	case field.IsList() && required && field.FullName() != plainKindsField:
		return object{{"type", "array"}, {"items", s.value(field, false)}, {"minItems", 1}}
	case field.IsList():
		return object{{"type", "array"}, {"items", s.value(field, false)}}
	}
	return s.value(field, required)
}

func (s *schemas) value(field protoreflect.FieldDescriptor, required bool) object {
	minimum := 0
	if required {
		minimum = 1
	}
	switch kind := field.Kind(); {
	case isErrorCode(field):
		return object{{"type", "string"}, {"examples", []string{registry.CodeNotFound.String()}}}
	case kind == protoreflect.MessageKind && !field.IsMap():
		return ref(field.Message())
	case kind == protoreflect.EnumKind:
		return ref(field.Enum())
	case kind == protoreflect.BytesKind: // any JSON value
		return object{}
	case kind == protoreflect.BoolKind:
		return object{{"type", "boolean"}}
	case kind == protoreflect.StringKind && required:
		return object{{"type", "string"}, {"minLength", 1}}
	case kind == protoreflect.StringKind:
		return object{{"type", "string"}}
	// Generators know only int32 and int64, and take any other format for int32. No number in a response
	// reaches 2^63 unless a request had it. A maximum beyond that would not compile in Java.
	case kind == protoreflect.Uint32Kind:
		return object{{"type", "integer"}, {"format", "int64"}, {"minimum", minimum}, {"maximum", uint32(math.MaxUint32)}}
	case kind == protoreflect.Uint64Kind:
		return object{{"type", "integer"}, {"format", "int64"}, {"minimum", minimum}}
	}
	s.errs = append(s.errs, fmt.Errorf("%s: its type is not supported", field.FullName()))
	return nil
}

// enum lists the values by their JSON names: PROCESS_STATE_RUNNING is "running".
func enum(enum protoreflect.EnumDescriptor, u *usage) object {
	prefix := strings.TrimSuffix(string(enum.Values().ByNumber(0).Name()), "UNSPECIFIED")
	var names []string
	var notes string
	for _, value := range all(enum.Values()) {
		if value.Number() == 0 && !u.unspecified {
			continue
		}
		name := strings.ToLower(strings.TrimPrefix(string(value.Name()), prefix))
		names = append(names, name)
		if comment(value) != "" {
			notes += fmt.Sprintf("\n* `%s`: %s", name, comment(value))
		}
	}
	return object{{"type", "string"}, {"description", strings.TrimSpace(comment(enum) + "\n" + notes)}, {"enum", names}}
}

func ref(descriptor protoreflect.Descriptor) object {
	return refTo("schemas", nameOf(descriptor))
}

func refTo(section, name string) object {
	return object{{"$ref", "#/components/" + section + "/" + name}}
}

func nameOf(descriptor protoreflect.Descriptor) string {
	if descriptor.FullName() == errorMessage {
		return errorSchema
	}
	return string(descriptor.Name())
}

func isListOf(field protoreflect.FieldDescriptor, message protoreflect.FullName) bool {
	return field.IsList() && field.Message() != nil && field.Message().FullName() == message
}

// isErrorCode reports whether a field has the name of an error code. Unlike an enum value, that is
// written in camel case.
func isErrorCode(field protoreflect.FieldDescriptor) bool {
	return field.FullName() == errorMessage+".code"
}

// comment returns the comment above a declaration, on one line.
func comment(descriptor protoreflect.Descriptor) string {
	return strings.Join(strings.Fields(descriptor.ParentFile().SourceLocations().ByDescriptor(descriptor).LeadingComments), " ")
}

// fieldComment spells out the "JSON" with which comments mark a bytes field, since every field is
// JSON here.
func fieldComment(field protoreflect.FieldDescriptor) string {
	if rest, found := strings.CutPrefix(comment(field), "JSON"); found && field.Kind() == protoreflect.BytesKind {
		return "Any JSON value" + rest
	}
	return comment(field)
}

func mark(field protoreflect.FieldDescriptor) string {
	return strings.TrimSpace(field.ParentFile().SourceLocations().ByDescriptor(field).TrailingComments)
}

// all returns a list of descriptors as a slice.
func all[T any](list interface {
	Len() int
	Get(int) T
}) []T {
	items := make([]T, list.Len())
	for i := range items {
		items[i] = list.Get(i)
	}
	return items
}
