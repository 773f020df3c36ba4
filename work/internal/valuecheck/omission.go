package valuecheck

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// UnsentBehindDecoder finds an omission in a type that decodes itself, whose schema allows anything.
func UnsentBehindDecoder(t reflect.Type, text registry.JSON, answer any) string {
	if !TraitsOf(t).EncodesItself {
		return ""
	}
	decoded, err := decodeAs(t, text)
	if err != nil {
		return ""
	}
	kept, _ := jsontext.Decode(JSONOf(decoded), registry.MaxJSONDepth) // nil has no fields
	return unsentZero("answer", answer, kept)
}

// unsentZero returns the path of the first false, 0 or "" in kept that sent has no field for.
func unsentZero(path string, sent, kept any) (found string) {
	sentItems, _ := sent.([]any)
	keptItems, _ := kept.([]any)
	for i := range min(len(sentItems), len(keptItems)) {
		found = cmp.Or(found, unsentZero(fmt.Sprintf("%s[%d]", path, i), sentItems[i], keptItems[i]))
	}
	sentFields, keptFields := objectOf(sent), objectOf(kept)
	if sentFields == nil {
		return found
	}
	for _, name := range slices.Sorted(maps.Keys(keptFields)) {
		was, is := sentFields[propertyFor(name, sentFields)], keptFields[name]
		if was == nil && (is == false || is == json.Number("0") || is == "") {
			return path + "." + name
		}
		found = cmp.Or(found, unsentZero(path+"."+name, was, is))
	}
	return found
}

func ParseSchema(text registry.JSON) map[string]any {
	value, _ := jsontext.Decode(text, registry.MaxJSONDepth) // an invalid schema requires nothing
	return objectOf(value)
}

func objectOf(value any) map[string]any {
	object, _ := value.(map[string]any)
	return object
}

// Omission returns the path of the first value that a schema requires, and that is absent or null. It knows the
// keywords of derived schemas.
func Omission(path string, schema map[string]any, value any) string {
	if choices, _ := schema["anyOf"].([]any); len(choices) == 2 && objectOf(choices[1])["type"] == "null" && value != nil {
		return Omission(path, objectOf(choices[0]), value)
	}
	switch value := value.(type) {
	case map[string]any:
		return fieldOmission(path, schema, value)
	case []any:
		if least, _ := schema["minItems"].(json.Number); least != "" {
			if n, _ := least.Int64(); int64(len(value)) < n {
				return fmt.Sprintf("%s[%d]", path, len(value))
			}
		}
		for i, item := range value {
			if missing := Omission(fmt.Sprintf("%s[%d]", path, i), objectOf(schema["items"]), item); missing != "" {
				return missing
			}
		}
	case nil:
		switch schema["type"] {
		case "object":
			return fieldOmission(path, schema, nil)
		case "boolean", "integer", "number", "string":
			return path
		}
	}
	return ""
}

func fieldOmission(path string, schema, object map[string]any) string {
	properties := objectOf(schema["properties"])
	required, _ := schema["required"].([]any)
	absent := slices.Clone(required)
	for _, key := range slices.Sorted(maps.Keys(object)) {
		name := propertyFor(key, properties)
		absent = slices.DeleteFunc(absent, func(each any) bool { return each == name })
		property, isDeclared := properties[name]
		if !isDeclared {
			property = schema["additionalProperties"]
		} else if object[key] == nil && !slices.Contains(required, any(name)) {
			continue
		}
		if missing := Omission(path+"."+key, objectOf(property), object[key]); missing != "" {
			return missing
		}
	}
	if len(absent) > 0 {
		return fmt.Sprintf("%s.%v", path, absent[0])
	}
	return ""
}

// propertyFor ignores case if there is no exact match, as encoding/json does.
func propertyFor(key string, properties map[string]any) string {
	if _, exact := properties[key]; exact {
		return key
	}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if strings.EqualFold(name, key) {
			return name
		}
	}
	return key
}
