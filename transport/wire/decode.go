package wire

import (
	"math"

	"github.com/holdfast-registry/holdfast/registry"
)

// decoder converts messages to registry values. It records the first error and continues, so that
// each conversion can be a single expression.
type decoder struct {
	// field is the path from the argument to the problem.
	field, problem string
}

func (d *decoder) refuse(field, problem string) {
	if d.problem == "" {
		d.field, d.problem = field, problem
	}
}

// failure returns nil if there was no problem.
func (d *decoder) failure() error {
	if d.problem == "" {
		return nil
	}
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: d.field}, "%s %s", d.field, d.problem)
}

// decode decodes one message.
func decode[M, T any](m *M, name string, read func(*decoder, *M) T) (T, error) {
	d := new(decoder)
	value := argument(d, m, name, read)
	return value, d.failure()
}

// unnamed lists the arguments whose fields are unqualified in errors, as in validation: "id", not
// "registration.id".
var unnamed = map[string]bool{"registration": true, "request": true, "started": true, "lease": true, "completion": true}

// argument decodes a required message.
func argument[M, T any](d *decoder, m *M, name string, read func(*decoder, *M) T) T {
	if m != nil && unnamed[name] {
		return read(d, m)
	}
	return required(d, m, name, read)
}

// nested decodes a message that may be absent.
func nested[M, T any](d *decoder, m *M, field string, read func(*decoder, *M) T) T {
	before := d.problem
	value := read(d, m)
	if before == "" && d.problem != "" {
		d.field = field + "." + d.field
	}
	return value
}

func required[M, T any](d *decoder, m *M, field string, read func(*decoder, *M) T) (value T) {
	if m == nil {
		d.refuse(field, "is missing")
		return value
	}
	return nested(d, m, field, read)
}

func optional[M, T any](d *decoder, m *M, field string, read func(*decoder, *M) T) *T {
	if m == nil {
		return nil
	}
	return new(nested(d, m, field, read))
}

func list[M, T any](d *decoder, messages []*M, field string, read func(*decoder, *M) T) []T {
	if len(messages) == 0 {
		return nil
	}
	values := make([]T, len(messages))
	for i, m := range messages {
		values[i] = nested(d, m, field, read)
	}
	return values
}

func pointer[T, M any](value *T, encode func(*T) *M) *M {
	if value == nil {
		return nil
	}
	return encode(value)
}

// rows encodes a list with one allocation for all messages.
func rows[T, M any](values []T, fill func(*M, *T)) []*M {
	if len(values) == 0 {
		return nil
	}
	slab := make([]M, len(values))
	out := make([]*M, len(values))
	for i := range values {
		fill(&slab[i], &values[i])
		out[i] = &slab[i]
	}
	return out
}

// word decodes an enum value. The .proto files and package registry use the same numbers.
func word[T interface {
	~uint8
	registry.Word
}, E ~int32](d *decoder, number E, field string) T {
	if number < 0 || number > math.MaxUint8 || number != 0 && !T(number).Known() {
		d.refuse(field, unknownNumber(number))
		return 0
	}
	return T(number)
}

// clampInt clamps n to the range of int. The registry rejects values that large.
func clampInt(n int64) int { return int(min(max(n, math.MinInt), math.MaxInt)) }
