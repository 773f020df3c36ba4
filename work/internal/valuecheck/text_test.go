package valuecheck

import (
	"encoding/hex"
	"encoding/json"
	"testing"
)

type hexEncoded string

func (h *hexEncoded) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, []byte(*h)), nil }

func TestBadTextIn_SkipsPointerMarshalers(t *testing.T) {
	for text, want := range map[string]string{"\ufffd": "", "\xff": "input[1]"} {
		value := []any{[]hexEncoded{"\xff"}, text}
		encoded, err := json.Marshal(value)
		if got := BadTextIn(value, encoded, "input"); got != want || err != nil {
			t.Errorf("beside %q: found %q, want %q (%v)", text, got, want, err)
		}
	}
}
