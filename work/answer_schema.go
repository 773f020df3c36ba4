package work

import (
	"cmp"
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

// schemaOf returns nil if the schema is too large to store.
func schemaOf(t reflect.Type) registry.JSON {
	schema := new(schemaWriter).of(t)
	if len(schema) > journal.MaxSchemaBytes {
		return nil
	}
	return registry.JSON(schema)
}

type schemaWriter struct {
	// enclosing has the types that are being written, and visited counts all.
	enclosing []reflect.Type
	visited   int
}

func (w *schemaWriter) of(t reflect.Type) string {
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
		return fmt.Sprintf(`{"anyOf":[%s,{"type":"null"}]}`, w.of(t.Elem()))
	case reflect.Slice, reflect.Array:
		if t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 {
			return `{"type":["string","null"],"contentEncoding":"base64"}`
		}
		return fmt.Sprintf(`{"type":["array","null"],"items":%s}`, w.of(t.Elem()))
	case reflect.Map:
		return fmt.Sprintf(`{"type":["object","null"],"additionalProperties":%s}`, w.of(t.Elem()))
	case reflect.Struct:
		return w.ofStruct(t)
	}
	return anything
}

// ofStruct requires the fields that are always encoded, except pointers. It leaves out the fields of embedded
// structs, for which encoding/json has intricate rules, and says that there may be more.
func (w *schemaWriter) ofStruct(t reflect.Type) string {
	var names, properties, required []string
	var more string
	for field := range t.Fields() {
		tag := strings.Split(field.Tag.Get("json"), ",")
		name := string(jsontext.AppendString(nil, cmp.Or(tag[0], field.Name)))
		if field.Anonymous && tag[0] == "" {
			more = `,"additionalProperties":true`
			continue
		}
		if !field.IsExported() || field.Tag.Get("json") == "-" {
			continue
		}
		if slices.Contains(names, name) {
			return anything // encoding/json picks one of the fields, or none
		}
		names = append(names, name)
		if slices.Contains(tag[1:], "string") {
			properties = append(properties, name+":"+anything)
		} else {
			properties = append(properties, name+":"+w.of(field.Type))
		}
		if field.Type.Kind() != reflect.Pointer && !slices.Contains(tag[1:], "omitempty") && !slices.Contains(tag[1:], "omitzero") {
			required = append(required, name)
		}
	}
	return fmt.Sprintf(`{"type":"object","properties":{%s},"required":[%s]%s}`, strings.Join(properties, ","), strings.Join(required, ","), more)
}
