package work

import (
	"bytes"
	"cmp"
	"context"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// present refuses a call without a context or without the registry or run that it is
// about.
func present(ctx context.Context, field string, value any) error {
	return cmp.Or(rules.ValidateContext(ctx), rules.ValidatePresent(field, value))
}

// checkKind refuses a kind that no worker could ask for.
func checkKind(kind string) error {
	if kind == "" {
		return invalid("kind", "kind is empty: it says which handler does the job")
	}
	return rules.ValidateUTF8("kind", kind)
}

// encode returns the JSON form of an argument. It refuses text that is not UTF-8:
// encoding/json writes U+FFFD for that, so two values could become the same.
func encode(field string, value any) (registry.JSON, error) {
	text, err := journal.Marshal(value)
	if err != nil {
		return nil, invalid(field, "%s has no JSON form: %v", field, err)
	}
	at := ""
	if !utf8.Valid(text) {
		at = field
	} else if bytes.Contains(text, []byte(`\ufffd`)) {
		at = badText(reflect.ValueOf(value), field)
	}
	if at != "" {
		return nil, invalid(at, "%s is not valid UTF-8: []byte can have any bytes", at)
	}
	return text, nil
}

// badText returns the place of a text in a value that is not UTF-8, "" for none. It does not
// look into types that make their own JSON or text.
func badText(v reflect.Value, at string) (found string) {
	if !v.IsValid() || v.Type().Implements(reflect.TypeFor[json.Marshaler]()) || v.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return ""
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return at
		}
	case reflect.Pointer, reflect.Interface:
		return badText(v.Elem(), at)
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && found == ""; i++ {
			found = badText(v.Index(i), fmt.Sprintf("%s[%d]", at, i))
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			if found = cmp.Or(badText(key, at), badText(value, fmt.Sprintf("%s[%v]", at, key))); found != "" {
				return found
			}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if found == "" && (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-" {
				found = badText(value, at+"."+field.Name)
			}
		}
	}
	return found
}
