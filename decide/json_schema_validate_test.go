package decide

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// smallValue draws JSON values that often meet each other, and equal numbers
// with different texts.
func smallValue(depth int) *rapid.Generator[any] {
	leaves := rapid.SampledFrom([]any{nil, true, false, "", "a", "b", "ab", json.Number("0"), json.Number("-0.0"), json.Number("1"), json.Number("1.0"),
		json.Number("1.5"), json.Number("2"), json.Number("1e20"), json.Number("1e16"), json.Number("10000000000000000"), json.Number("3e-7")})
	if depth == 0 {
		return leaves
	}
	inner := rapid.Deferred(func() *rapid.Generator[any] { return smallValue(depth - 1) })
	return rapid.OneOf(leaves,
		rapid.Map(rapid.SliceOfN(inner, 0, 4), func(list []any) any { return list }),
		rapid.Map(rapid.MapOfN(smallName, inner, 0, 3), func(object map[string]any) any { return object }))
}

var smallName = rapid.SampledFrom([]string{"a", "b", "ab", ""})

// companions are keywords that mean more together.
var companions = map[string][]string{
	"if": {"then", "else"}, "minContains": {"contains"}, "maxContains": {"contains"}, "additionalProperties": {"properties"},
	"unevaluatedProperties": {"anyOf", "properties"}, "unevaluatedItems": {"oneOf", "prefixItems"}, "items": {"prefixItems"},
}

// smallSchema draws schemas of all keywords that are supported.
func smallSchema(depth int) *rapid.Generator[any] {
	return rapid.Custom(func(t *rapid.T) any {
		if depth == 0 || rapid.IntRange(0, 9).Draw(t, "boolean") == 0 {
			return rapid.Bool().Draw(t, "schema")
		}
		schema := smallSchema(depth - 1)
		list := rapid.SliceOfN(schema, 1, 3)
		object := rapid.MapOfN(smallName, schema, 1, 3)
		names := rapid.SliceOfNDistinct(smallName, 0, 2, rapid.ID[string])
		size := rapid.IntRange(0, 3)
		number := rapid.SampledFrom([]json.Number{"0", "1", "1.0", "1.5", "2", "1e16"})
		keywords := map[string]func() any{
			"type": func() any {
				return rapid.SampledFrom([]string{"null", "boolean", "number", "integer", "string", "array", "object"}).Draw(t, "type")
			},
			"const":             func() any { return smallValue(1).Draw(t, "const") },
			"enum":              func() any { return rapid.SliceOfN(smallValue(1), 1, 4).Draw(t, "enum") },
			"minimum":           func() any { return number.Draw(t, "n") },
			"maximum":           func() any { return number.Draw(t, "n") },
			"exclusiveMinimum":  func() any { return number.Draw(t, "n") },
			"exclusiveMaximum":  func() any { return number.Draw(t, "n") },
			"multipleOf":        func() any { return rapid.SampledFrom([]json.Number{"1", "0.5", "3e-7"}).Draw(t, "n") },
			"minLength":         func() any { return size.Draw(t, "size") },
			"maxLength":         func() any { return size.Draw(t, "size") },
			"pattern":           func() any { return rapid.SampledFrom([]string{"a", "^b", "^$"}).Draw(t, "pattern") },
			"minItems":          func() any { return size.Draw(t, "size") },
			"maxItems":          func() any { return size.Draw(t, "size") },
			"uniqueItems":       func() any { return rapid.Bool().Draw(t, "unique") },
			"minProperties":     func() any { return size.Draw(t, "size") },
			"maxProperties":     func() any { return size.Draw(t, "size") },
			"required":          func() any { return names.Draw(t, "names") },
			"dependentRequired": func() any { return rapid.MapOfN(smallName, names, 1, 2).Draw(t, "dependent") },
			"dependentSchemas":  func() any { return object.Draw(t, "object") },
			"properties":        func() any { return object.Draw(t, "object") },
			"patternProperties": func() any { return map[string]any{"^a": schema.Draw(t, "schema"), "b$": schema.Draw(t, "schema")} },
			"propertyNames":     func() any { return schema.Draw(t, "schema") },
			"prefixItems":       func() any { return list.Draw(t, "list") },
			"contains":          func() any { return schema.Draw(t, "schema") },
			"minContains":       func() any { return size.Draw(t, "size") },
			"maxContains":       func() any { return size.Draw(t, "size") },
			"allOf":             func() any { return list.Draw(t, "list") },
			"anyOf":             func() any { return list.Draw(t, "list") },
			"oneOf":             func() any { return list.Draw(t, "list") },
			"$ref":              func() any { return rapid.SampledFrom([]string{"#", "#/$defs/a", "#b"}).Draw(t, "ref") },
		}
		for _, word := range []string{"additionalProperties", "unevaluatedProperties", "items", "unevaluatedItems", "not", "if", "then", "else"} {
			keywords[word] = func() any { return schema.Draw(t, "schema") }
		}
		drawn := make(map[string]any)
		for range rapid.IntRange(1, 4).Draw(t, "keywords") {
			word := rapid.SampledFrom(slices.Sorted(maps.Keys(keywords))).Draw(t, "keyword")
			drawn[word] = keywords[word]()
			for _, other := range companions[word] {
				drawn[other] = keywords[other]()
			}
		}
		return drawn
	})
}

// TestPayloadsFitAsInTheLibrary compares our check with that of the library,
// which has no limits.
func TestPayloadsFitAsInTheLibrary(t *testing.T) {
	fitted, compared := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		schema := map[string]any{"allOf": []any{smallSchema(3).Draw(t, "schema")}, "$defs": map[string]any{
			"a": smallSchema(2).Draw(t, "a"), "b": map[string]any{"$anchor": "b", "allOf": []any{smallSchema(2).Draw(t, "b")}},
		}}
		text, err := json.Marshal(schema)
		if err != nil {
			t.Fatal(err)
		}
		compiled, err := compile(text, nil)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		for range 5 {
			payload, err := json.Marshal(smallValue(3).Draw(t, "payload"))
			if err != nil {
				t.Fatal(err)
			}
			value, err := jsontext.Decode(payload, registry.MaxJSONDepth)
			if err != nil {
				t.Fatal(err)
			}
			ours, theirs := checkValue(compiled.Schema, value, rules.NewWork(context.Background())), compiled.Validate(value)
			if (ours == nil) != (theirs == nil) {
				t.Fatalf("schema %s, payload %s: %v, but the library says %v", text, payload, ours, theirs)
			}
			if ours != nil && !strings.HasPrefix(ours.Error(), "payload") {
				t.Fatalf("%v", ours)
			}
			compared++
			if ours == nil {
				fitted++
			}
		}
	})
	t.Logf("%d of %d payloads fitted", fitted, compared)
	if fitted < compared/20 || fitted > compared*19/20 {
		t.Error("nearly all had the same answer")
	}
}
