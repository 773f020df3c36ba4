package registry

import (
	"bytes"
	"cmp"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// CanonicalJSON returns the canonical encoding of a JSON value: no whitespace, keys sorted
// bytewise, only the last of duplicate keys, and a single spelling for each string and number. Two
// values are equal if their canonical encodings are. Only 0.0 and -0.0 are equal despite different
// encodings.
//
// It fails with InvalidArgument if raw is not valid JSON or UTF-8, has an unpaired surrogate escape
// or a number that overflows a float64, or is nested deeper than [MaxJSONDepth]. See spec 2.2, 2.3
// and A13.
func CanonicalJSON(raw JSON) ([]byte, error) {
	out, err := jsontext.Append(nil, raw, MaxJSONDepth, false)
	if err != nil {
		return nil, refuseJSON("", err)
	}
	return out, nil
}

// EqualJSON reports whether two JSON values are equal according to spec 2.2. Key order is
// irrelevant, 0.0 equals -0.0, and 1 does not equal 1.0. An absent value equals only an absent
// value, and invalid JSON equals only identical text.
func EqualJSON(a, b JSON) bool {
	if len(a) == 0 || len(b) == 0 {
		return len(a) == len(b)
	}
	if bytes.Equal(a, b) {
		return true
	}
	left, err := jsontext.Append(nil, a, MaxJSONDepth, true)
	if err != nil {
		return false
	}
	right, err := jsontext.Append(nil, b, MaxJSONDepth, true)
	return err == nil && bytes.Equal(left, right)
}

// CheckJSON validates a caller-supplied JSON value. It returns InvalidArgument if the value is
// missing or [CanonicalJSON] rejects it, and TooLarge if it exceeds [MaxJSONBytes]. Both errors
// name field. See spec A13 and A16.
func CheckJSON(field string, raw JSON) error {
	if len(raw) == 0 {
		return Errorf(CodeInvalidArgument, Fields{Field: field}, "%s is missing", field)
	}
	if len(raw) > MaxJSONBytes {
		limit, value := uint64(MaxJSONBytes), uint64(len(raw))
		return Errorf(CodeTooLarge, Fields{Field: field, Limit: &limit, Value: &value}, "%s is %d bytes, over the limit of %d", field, value, limit)
	}
	if err := jsontext.Check(raw, MaxJSONDepth); err != nil {
		return refuseJSON(field, err)
	}
	return nil
}

func refuseJSON(field string, err error) error {
	subject := cmp.Or(field, "JSON value")
	refusal := Errorf(CodeInvalidArgument, Fields{Field: field}, "%s is not valid JSON: %v", subject, err)
	if syntax, ok := err.(*jsontext.SyntaxError); ok && syntax.TooDeep {
		limit, value := uint64(MaxJSONDepth), uint64(MaxJSONDepth+1)
		refusal.Fields.Limit, refusal.Fields.Value = &limit, &value
	}
	return refusal
}
