//go:build slow

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
)

// This file tests the document for what client generators make of it.

// schema has the keywords that decide a generated type.
type schema struct {
	Type, Format         string
	Ref                  string `json:"$ref"`
	Maximum              float64
	Enum, Required       []string
	Properties           map[string]schema
	Items                *schema
	OneOf                []schema
	AdditionalProperties any
}

// schemasIn returns the schemas of the document in a checkout.
func schemasIn(t *testing.T, checkout string) map[string]schema {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(checkout, "transport/httpapi/openapi.json"))
	if err != nil {
		t.Fatal(err)
	}
	var document struct {
		Components struct{ Schemas map[string]schema }
	}
	if err := json.Unmarshal(text, &document); err != nil {
		t.Fatal(err)
	}
	return document.Components.Schemas
}

// element returns the schema of a list's items, or of a single value.
func (s schema) element() schema {
	if s.Items != nil {
		return *s.Items
	}
	return s
}

func TestGeneratorsUnderstandTheSchemas(t *testing.T) {
	for name, s := range schemasIn(t, root) {
		if s.OneOf != nil {
			t.Errorf("%s has a oneOf, so its Kotlin class has no fields", name)
		}
		if s.AdditionalProperties == true {
			t.Errorf("%s has additionalProperties, so its Kotlin class is a map", name)
		}
		for field, property := range s.Properties {
			value := property.element()
			if value.Type == "integer" && value.Format != "int64" {
				t.Errorf("%s.%s has the format %q, which becomes a 32-bit integer", name, field, value.Format)
			}
			if value.Maximum >= 1<<63 {
				t.Errorf("%s.%s has a maximum that is no Java long", name, field)
			}
		}
	}
}

func TestGeneratedClientsKeepTheirReleasedTypes(t *testing.T) {
	today := schemasIn(t, root)
	for name, released := range schemasIn(t, releasetest.Checkout(t, release.Newest())) {
		s, found := today[name]
		if !found {
			t.Errorf("%s is gone", name)
			continue
		}
		for _, value := range released.Enum {
			if !slices.Contains(s.Enum, value) {
				t.Errorf("%s has lost the value %q", name, value)
			}
		}
		for field, was := range released.Properties {
			is, found := s.Properties[field]
			if !found || is.Type != was.Type || is.element().Type != was.element().Type || is.element().Ref != was.element().Ref {
				t.Errorf("%s.%s is gone, or has another type", name, field)
			}
			if slices.Contains(s.Required, field) != slices.Contains(released.Required, field) {
				t.Errorf("%s.%s has changed between required and optional", name, field)
			}
		}
	}
}
