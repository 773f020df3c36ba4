package httpapi

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

var jsonSeeds = []string{
	`{}`, ` [ ] `, `"a,b"`, `{"a" : [1, {"b":"}\"]"}] , "\u0061":null,"c":"\\"}`, `[[],{},"",-1.5e3 ,true]`,
	`{"jobs":[{"kind":"a","labels":{"k":"v"},"input":{"\ud800":1e999},"priority":1},null]}`, "{\"a\":{\"b\":\"\xff\"}}",
}

// FuzzMembers compares the splitter with encoding/json.
func FuzzMembers(f *testing.F) {
	for _, seed := range jsonSeeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if !json.Valid(text) || !utf8.Valid(text) {
			badMember(text)
			return
		}
		text = bytes.TrimSpace(text)
		object, array := map[string]json.RawMessage{}, []json.RawMessage{}
		for key, value := range members(text) {
			if key == nil {
				array = append(array, value)
			} else {
				object[unquote(key)] = value
			}
		}
		wantObject, wantArray := map[string]json.RawMessage{}, []json.RawMessage{}
		switch text[0] {
		case '{':
			_ = json.Unmarshal(text, &wantObject)
		case '[':
			_ = json.Unmarshal(text, &wantArray)
		}
		if !reflect.DeepEqual(object, wantObject) || !reflect.DeepEqual(array, wantArray) {
			t.Errorf("%s is split into %s and %s", text, object, array)
		}
	})
}

func FuzzDecodeRequest(f *testing.F) {
	for _, seed := range jsonSeeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		err := decodeRequest(new(pb.SubmitJobsRequest).ProtoReflect(), text)
		if code := registry.CodeOf(err); err != nil && code != registry.CodeInvalidArgument && code != registry.CodeTooLarge {
			t.Errorf("%s: %v", text, err)
		}
	})
}
