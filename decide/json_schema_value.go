package decide

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// The JSON Schema types, each as a one-element set.
var (
	typeNull    = setOfType("null")
	typeBoolean = setOfType("boolean")
	typeNumber  = setOfType("number")
	typeInteger = setOfType("integer")
	typeString  = setOfType("string")
	typeArray   = setOfType("array")
	typeObject  = setOfType("object")
)

func setOfType(name string) (set jsonschema.Types) {
	set.Add(name)
	return set
}

// typeOf returns the types of a value. An integer is also a number.
func typeOf(value any) jsonschema.Types {
	switch value := value.(type) {
	case bool:
		return typeBoolean
	case json.Number:
		if isInteger(string(value)) {
			return typeNumber | typeInteger
		}
		return typeNumber
	case string:
		return typeString
	case []any:
		return typeArray
	case map[string]any:
		return typeObject
	}
	return typeNull
}

// isInteger reports whether a canonical number has no fraction. Canonical numbers have a positive
// exponent only from 1e16 up, where every float is an integer.
func isInteger(number string) bool {
	return !strings.ContainsAny(number, ".e") || strings.HasSuffix(number, ".0") || strings.Contains(number, "e+")
}

// allowedValues holds the comparison keys of the values that const and enum allow.
type allowedValues struct {
	constant string
	enum     map[string]struct{}
}

// Validate does nothing. It implements jsonschema.SchemaExt, the only way to attach data to a
// compiled schema.
func (*allowedValues) Validate(*jsonschema.ValidatorContext, any) {}

// key appends a comparison key for a value. Two values have the same key if they are equal in JSON
// Schema, where 1 equals 1.0.
func (c *validation) key(dst []byte, value any) ([]byte, bool) {
	if !c.spend(3) {
		return nil, false
	}
	switch value := value.(type) {
	case bool:
		return strconv.AppendBool(dst, value), true
	case json.Number:
		return c.numberKey(dst, string(value))
	case string:
		return jsontext.AppendString(dst, value), c.spend(len(value) / 8)
	case []any:
		dst = append(dst, '[')
		for _, element := range value {
			var ok bool
			if dst, ok = c.key(dst, element); !ok {
				return nil, false
			}
			dst = append(dst, ',')
		}
		return append(dst, ']'), true
	case map[string]any:
		if !c.spend(20 * len(value)) {
			return nil, false
		}
		dst = append(dst, '{')
		for _, name := range slices.Sorted(maps.Keys(value)) {
			dst = append(jsontext.AppendString(dst, name), ':')
			ok := c.spend(len(name) / 8)
			if !ok {
				return nil, false
			}
			if dst, ok = c.key(dst, value[name]); !ok {
				return nil, false
			}
			dst = append(dst, ',')
		}
		return append(dst, '}'), true
	}
	return append(dst, "null"...), true
}

func (c *validation) numberKey(dst []byte, number string) ([]byte, bool) {
	if !strings.ContainsAny(number, ".e") {
		return append(dst, number...), true
	}
	value, err := strconv.ParseFloat(number, 64)
	if value == 0 {
		value = 0 // drop the sign of -0
	}
	return strconv.AppendFloat(dst, value, 'f', -1, 64), err == nil && c.spend(30)
}
