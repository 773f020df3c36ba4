package registry

import (
	"bytes"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
)

// CanonicalJSON returns the canonical text of a free JSON value: no white
// space, keys in bytewise order, of equal keys only the last, and one way to
// write each string and number. Two values are equal if their canonical texts
// are; only 0.0 and -0.0 are equal and differ in text.
//
// It fails with InvalidArgument if raw is not JSON or not UTF-8, has a lone
// surrogate escape or a number beyond the finite floats, or is nested deeper
// than MaxJSONDepth. Spec 2.2, 2.3, A13.
func CanonicalJSON(raw JSON) ([]byte, error) {
	out, err := jsontext.Append(nil, raw, MaxJSONDepth, false)
	if err != nil {
		return nil, refuseJSON("", err)
	}
	return out, nil
}

// EqualJSON tells whether two free JSON values are equal by spec 2.2. The order
// of keys does not matter, 0.0 equals -0.0, and 1 does not equal 1.0. An absent
// value equals only an absent one, and text that is not JSON only the same
// text.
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

// CheckJSON checks free JSON that a caller sent. Errors: InvalidArgument if it
// is missing or CanonicalJSON refuses it, TooLarge if it is over MaxJSONBytes.
// Both name the field. Spec A13, A16.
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
	subject := field
	if subject == "" {
		subject = "JSON value"
	}
	refusal := Errorf(CodeInvalidArgument, Fields{Field: field}, "%s is not acceptable JSON: %v", subject, err)
	if syntax, ok := err.(*jsontext.SyntaxError); ok && syntax.TooDeep {
		limit, value := uint64(MaxJSONDepth), uint64(MaxJSONDepth+1)
		refusal.Fields.Limit, refusal.Fields.Value = &limit, &value
	}
	return refusal
}
