package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// jsonLines lists the JSON encodings of package registry and the JSON output of the CLI.
func jsonLines() ([]string, error) {
	forms := make(map[string]bool)
	for _, t := range registryTypes() {
		addForm(forms, t)
	}
	program, err := load("internal/app/cli/...")
	if err != nil {
		return nil, err
	}
	printed := shapes{lines: forms}
	program.addPrinted(&printed)
	for _, name := range printed.own {
		if !forms[name] {
			return nil, fmt.Errorf("%s has its own JSON encoding, but is not reachable from the interfaces in json.go", name)
		}
	}
	return slices.Collect(maps.Keys(forms)), nil
}

// registryTypes returns the structs and enums that calls take and return, including nested ones.
func registryTypes() []reflect.Type {
	seen := make(map[reflect.Type]bool)
	var found []reflect.Type
	var add func(t reflect.Type)
	add = func(t reflect.Type) {
		if seen[t] {
			return
		}
		seen[t] = true
		switch t.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			add(t.Elem())
		case reflect.Struct:
			for field := range t.Fields() {
				add(field.Type)
			}
		}
		if t.Kind() == reflect.Struct && t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[registry.Word]()) {
			found = append(found, t)
		}
	}
	c := new(client.Client)
	for _, call := range []any{c.PauseSchedule, c.GetBulk, c.ListLimits, c.ListQuestions, c.AcquireLock, c.AwaitLockChanges} {
		add(reflect.TypeOf(call).Out(0))
	}
	for _, calls := range []reflect.Type{
		reflect.TypeFor[registry.Registry](), reflect.TypeFor[registry.Queue](), reflect.TypeFor[registry.Admin](), reflect.TypeFor[registry.Tokens](),
		reflect.TypeFor[func(registry.ProcessChange, registry.ErrorJSON)](),
	} {
		if calls.Kind() == reflect.Func {
			for in := range calls.Ins() {
				add(in)
			}
			continue
		}
		for method := range calls.Methods() {
			for in := range method.Type.Ins() {
				add(in)
			}
			for out := range method.Type.Outs() {
				add(out)
			}
		}
	}
	return found
}

// samples holds enough values of a type to cover all its variants.
const samples = 64

// freeJSON is the placeholder for user JSON in samples. It is valid everywhere, even as a control.
const freeJSON = `{"type":"finish","value":"free"}`

// addForm lists a type with a custom JSON encoding: its fields and which of them are required, or
// its enum values.
func addForm(lines map[string]bool, t reflect.Type) {
	name := t.Name()
	value := reflect.New(t).Elem()
	lines[name] = true
	if _, isWord := value.Interface().(registry.Word); isWord {
		for number := uint64(1); ; number++ {
			value.SetUint(number)
			word := value.Interface().(registry.Word)
			if !word.Known() {
				return
			}
			lines[fmt.Sprintf("%s can be %s", name, word)] = true
		}
	}
	unread := make(map[string]bool)
	for seed := range uint64(samples) {
		value := sample(t, seed)
		text, err := json.Marshal(value.Interface())
		if err != nil {
			continue // not a valid state for this type
		}
		parts := make(map[string]string)
		addParts(parts, value)
		addMembers(lines, name, text, parts)
		title := name
		if kind := value.FieldByName("Kind"); kind.IsValid() {
			if word, ok := kind.Interface().(registry.Word); ok {
				title += " " + word.String()
			}
		}
		lines[title] = true
		for line, needed := range neededMembers(title, t, text) {
			if before, seen := unread[line]; !seen || before {
				unread[line] = needed
			}
		}
	}
	for line, needed := range unread {
		if needed {
			lines[line] = true
		}
	}
}

// sample builds a value with every field of its variant set.
func sample(t reflect.Type, seed uint64) reflect.Value {
	value := reflect.New(t).Elem()
	wiretest.Filler{
		Absent: func() bool { return false },
		Next:   func() uint64 { seed = seed*6364136223846793005 + 1442695040888963407; return seed >> 33 },
	}.Fill(value)
	var replace func(v reflect.Value)
	replace = func(v reflect.Value) {
		switch {
		case v.Type() == reflect.TypeFor[registry.JSON]():
			if !v.IsNil() {
				v.SetBytes([]byte(freeJSON))
			}
		case v.Kind() == reflect.Pointer && !v.IsNil():
			replace(v.Elem())
		case v.Kind() == reflect.Slice:
			for i := range v.Len() {
				replace(v.Index(i))
			}
		case v.Kind() == reflect.Struct:
			for _, field := range v.Fields() {
				replace(field)
			}
		}
	}
	replace(value)
	return value
}

// addParts finds the JSON of the fields that have their own encoding.
func addParts(parts map[string]string, value reflect.Value) {
	for described, field := range value.Fields() {
		if described.Anonymous && field.Kind() == reflect.Struct {
			addParts(parts, field)
			continue
		}
		for field.Kind() == reflect.Pointer && !field.IsNil() || field.Kind() == reflect.Slice && field.Len() > 0 && field.Type() != reflect.TypeFor[registry.JSON]() {
			if field.Kind() == reflect.Pointer {
				field = field.Elem()
			} else {
				field = field.Index(0)
			}
		}
		_, isWord := field.Interface().(registry.Word)
		_, isForm := field.Interface().(json.Marshaler)
		if text, err := json.Marshal(field.Interface()); err == nil && (isWord || isForm && field.Kind() == reflect.Struct) {
			parts[string(text)] = field.Type().Name()
		}
	}
}

// addMembers lists the fields of an object and of the unnamed objects nested in it.
func addMembers(lines map[string]bool, path string, text []byte, parts map[string]string) {
	var members map[string]json.RawMessage
	var elements []json.RawMessage
	switch {
	case json.Unmarshal(text, &elements) == nil:
		members = make(map[string]json.RawMessage)
		for i, element := range elements {
			members[fmt.Sprint(i)] = element
		}
	case json.Unmarshal(text, &members) != nil:
		lines[path+" can be a text"] = true
	}
	for name, value := range members {
		if strings.HasPrefix(name, "é ") {
			name = "KEY" // a user-defined key
		}
		at, list := path+"."+name, ""
		for value[0] == '[' {
			var elements []json.RawMessage
			if json.Unmarshal(value, &elements) != nil || len(elements) == 0 {
				break
			}
			value, list = elements[0], list+"list of "
		}
		part := parts[string(value)]
		switch {
		case part != "":
			lines[at+": "+list+part] = true
		case string(value) == freeJSON:
			lines[at+": "+list+"any JSON"] = true
		case value[0] == '{':
			lines[at+": "+list+"object"] = true
			addMembers(lines, at, value, parts)
		case value[0] == '"':
			lines[at+": "+list+"text"] = true
		case value[0] == 't' || value[0] == 'f':
			lines[at+": "+list+"true or false"] = true
		case value[0] != 'n' && value[0] != '[':
			lines[at+": "+list+"number"] = true
		}
	}
}

// neededMembers reports for each field whether decoding requires it.
func neededMembers(title string, t reflect.Type, text []byte) map[string]bool {
	reads := func(text []byte) bool { return json.Unmarshal(text, reflect.New(t).Interface()) == nil }
	var members map[string]json.RawMessage
	if !reads(text) || json.Unmarshal(text, &members) != nil {
		return nil
	}
	found := make(map[string]bool)
	for name, value := range members {
		delete(members, name)
		rest, err := json.Marshal(members)
		found[title+needs+name] = err == nil && !reads(rest)
		members[name] = value
	}
	return found
}
