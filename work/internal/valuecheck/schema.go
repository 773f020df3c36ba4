package valuecheck

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file derives the JSON Schema of an answer from its type. The schema must accept the answers that decode,
// or a validated question could never be answered, so it allows anything where a type decodes itself.

const anything = `{}`

// maxSchemaTypes bounds the work for types that refer to each other. Beyond it, a field allows anything.
const maxSchemaTypes = 200

// SchemaOf returns nil if the schema is too large to store.
func SchemaOf(t reflect.Type) registry.JSON {
	schema := new(SchemaWriter).Of(t)
	if len(schema) > journal.MaxSchemaBytes {
		return nil
	}
	return registry.JSON(schema)
}

type SchemaWriter struct {
	// enclosing has the types that are being written, and visited counts all.
	enclosing []reflect.Type
	visited   int
	// Ambiguous describes fields that encoding/json ignores, if there are any.
	Ambiguous string
}

func (w *SchemaWriter) Of(t reflect.Type) string {
	w.visited++
	if w.visited > maxSchemaTypes || slices.Contains(w.enclosing, t) {
		return anything
	}
	w.enclosing = append(w.enclosing, t)
	defer func() { w.enclosing = w.enclosing[:len(w.enclosing)-1] }()

	switch zero := reflect.Zero(t); {
	case t == reflect.TypeFor[time.Time]():
		return `{"type":"string","format":"date-time"}`
	case reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()):
		return anything
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return `{"type":"string"}`
	case zero.CanFloat(), t == reflect.TypeFor[json.Number]():
		return `{"type":"number"}`
	case zero.CanInt() && t.Bits() < 64:
		limit := int64(1) << (t.Bits() - 1)
		return fmt.Sprintf(`{"type":"integer","minimum":%d,"maximum":%d}`, -limit, limit-1)
	case zero.CanUint() && t.Bits() < 64:
		return fmt.Sprintf(`{"type":"integer","minimum":0,"maximum":%d}`, int64(1)<<t.Bits()-1)
	case zero.CanInt():
		return `{"type":"integer"}`
	case zero.CanUint():
		return `{"type":"integer","minimum":0}`
	}
	switch t.Kind() {
	case reflect.Bool:
		return `{"type":"boolean"}`
	case reflect.String:
		return `{"type":"string"}`
	case reflect.Pointer:
		return fmt.Sprintf(`{"anyOf":[%s,{"type":"null"}]}`, w.Of(t.Elem()))
	case reflect.Array: // encoding/json would drop items, or add zeros
		return fmt.Sprintf(`{"type":"array","items":%s,"minItems":%d,"maxItems":%[2]d}`, w.Of(t.Elem()), t.Len())
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 && !marshalsItself(t.Elem()) {
			return `{"type":["string","null"],"contentEncoding":"base64"}`
		}
		return fmt.Sprintf(`{"type":["array","null"],"items":%s}`, w.Of(t.Elem()))
	case reflect.Map:
		return fmt.Sprintf(`{"type":["object","null"],"additionalProperties":%s}`, w.Of(t.Elem()))
	case reflect.Struct:
		return w.ofStruct(t)
	}
	return anything
}

func (w *SchemaWriter) ofStruct(t reflect.Type) string {
	fields, ambiguous := jsonFields(t)
	if len(ambiguous) > 0 {
		w.Ambiguous = fmt.Sprintf("several fields of %v have the JSON name %q", t, ambiguous[0])
	}
	var properties, required []string
	for _, field := range fields {
		name := string(jsontext.AppendString(nil, field.name))
		properties = append(properties, name+":"+w.ofField(field))
		if field.IsRequired() {
			required = append(required, name)
		}
	}
	return fmt.Sprintf(`{"type":"object","properties":{%s},"required":[%s]}`, strings.Join(properties, ","), strings.Join(required, ","))
}

func (w *SchemaWriter) ofField(field Field) string {
	schema := w.Of(field.typ)
	if !slices.Contains(field.options, "string") {
		return schema
	}
	zero := reflect.Zero(field.typ)
	isQuoted := zero.CanInt() || zero.CanUint() || zero.CanFloat() || zero.Kind() == reflect.Bool || zero.Kind() == reflect.String
	if isQuoted && schema != anything {
		return `{"type":"string"}`
	}
	return anything
}
