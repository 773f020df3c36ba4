// Package wiretest generates fully populated registry values for testing conversions.
package wiretest

import (
	"fmt"
	"math"
	"reflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxDepth ends recursive types, such as selectors.
const maxDepth = 12

// Filler generates values. Absent decides whether a pointer, slice, string or number stays empty.
// Next supplies the numbers from which all other values are derived.
type Filler struct {
	Absent func() bool
	Next   func() uint64
	// Stored populates every field regardless of kind. Otherwise values have only the fields that
	// the wire carries.
	Stored bool
}

// Full returns a value with every field of its kind set, to distinct values where the type allows.
// It is deterministic for a given seed.
func Full[T any](seed uint64) T {
	filler := Filler{
		Absent: func() bool { return false },
		Next:   func() uint64 { seed++; return seed },
	}
	return Make[T](filler)
}

func Make[T any](filler Filler) T {
	var value T
	filler.Fill(reflect.ValueOf(&value).Elem())
	return value
}

// Fill sets a value of any type in the registry's interfaces.
func (f Filler) Fill(v reflect.Value) { f.fill(v, 0) }

func (f Filler) fill(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				f.fill(field, depth+1)
			}
		}
		if !f.Stored {
			keepKind(v.Addr().Interface())
		}
		// A claim has one outcome.
		if outcome, ok := v.Addr().Interface().(*registry.ProcessLeaseClaimOutcome); ok && outcome.Acquired != nil {
			outcome.Busy = nil
			if f.Next()%2 == 0 {
				outcome.Acquired, outcome.Busy = nil, outcome.Acquired
			}
		}
	case reflect.Pointer:
		if depth < maxDepth && !f.Absent() {
			v.Set(reflect.New(v.Type().Elem()))
			f.fill(v.Elem(), depth+1)
		}
	case reflect.Slice:
		f.fillSlice(v, depth)
	case reflect.Array:
		for i := range v.Len() {
			f.fill(v.Index(i), depth+1)
		}
	default:
		// The wire carries no error without a code.
		if !f.Absent() || !f.Stored && v.Type() == reflect.TypeFor[registry.Code]() {
			f.fillLeaf(v)
		}
	}
}

func (f Filler) fillSlice(v reflect.Value, depth int) {
	switch {
	case f.Absent():
	case v.Type() == reflect.TypeFor[registry.JSON]():
		v.SetBytes(f.json())
	case depth < maxDepth:
		v.Set(reflect.MakeSlice(v.Type(), int(1+f.Next()%2), 2))
		for i := range v.Len() {
			f.fill(v.Index(i), depth+1)
		}
	}
}

// json returns texts that a parser would change or refuse. The wire must carry
// them unchanged.
func (f Filler) json() []byte {
	switch n := f.Next(); n % 4 {
	case 0:
		return []byte{}
	case 1:
		return []byte("null")
	default:
		return fmt.Appendf(nil, "{ \"z\": 1.0, \"n\" :%d,\"n\":1e400}", n)
	}
}

func (f Filler) fillLeaf(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(fmt.Sprintf("é text %d", f.Next()))
	case reflect.Uint8:
		f.fillWord(v)
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Uint64:
		// With high bits, to notice a conversion to a smaller type.
		v.SetUint(math.MaxUint64 - f.Next())
	case reflect.Uint16:
		// A definite error code: only those can be marked as unknown.
		v.SetUint(uint64(registry.CodeInvalidArgument) + f.Next()%uint64(registry.CodeNoLeader))
	case reflect.Uint32:
		v.SetUint(math.MaxUint32 - f.Next()%math.MaxUint32)
	case reflect.Int:
		v.SetInt(math.MinInt64 + int64(f.Next()%math.MaxInt64))
	default:
		panic(fmt.Sprintf("wiretest cannot fill a %v", v.Type()))
	}
}

// fillWord sets a value of an enumeration.
func (f Filler) fillWord(v reflect.Value) {
	if v.Type() == reflect.TypeFor[byte]() {
		v.SetUint(1 + f.Next()%math.MaxUint8)
		return
	}
	known := func(number uint64) bool {
		v.SetUint(number)
		return v.Interface().(registry.Word).Known()
	}
	words := uint64(1)
	for known(words + 1) {
		words++
	}
	v.SetUint(1 + f.Next()%words)
}
