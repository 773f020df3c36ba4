package jsontext_test

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// FuzzDecode checks that Decode reads what Append writes in canonical form, as
// encoding/json reads that.
func FuzzDecode(f *testing.F) {
	for _, raw := range []string{
		` { "b":[1,1.0,-0,1e16,{"z":1,"a":"\u00e9\ud83d\ude00"}],"a":null,"b":[ ] , "c" : {"":true} } `, `[18446744073709551616,1e-999999999,false]`,
		`"\"`, `{"a":1,}`, `[1 2]`, `1 2`, `nul`, `tru`, `"` + "\xff" + `"`, ``, `1e999`, strings.Repeat("[", 9) + strings.Repeat("]", 9),
	} {
		f.Add([]byte(raw))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		got, err := jsontext.Decode(raw, 8)
		canonical, refusal := jsontext.Append(nil, raw, 8, false)
		if refusal != nil {
			if err == nil || err.Error() != refusal.Error() {
				t.Fatalf("%q: Decode says %v, Append %v", raw, err, refusal)
			}
			return
		}
		d := json.NewDecoder(bytes.NewReader(canonical))
		d.UseNumber()
		var want any
		if d.Decode(&want) != nil || err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q became %#v (%v), want %#v", raw, got, err, want)
		}
	})
}
