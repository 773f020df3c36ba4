package rules

import (
	"context"
	"fmt"
	"reflect"
)

// ValidatePresent refuses an argument that is nil, also a nil pointer or function in an
// interface. It would panic later, perhaps in another goroutine.
func ValidatePresent(field string, value any) error {
	v := reflect.ValueOf(value)
	if v.IsValid() && (v.Kind() != reflect.Pointer && v.Kind() != reflect.Func || !v.IsNil()) {
		return nil
	}
	return invalid(field, "%s is nil", field)
}

// ValidateContext refuses a context that is nil.
func ValidateContext(ctx context.Context) error {
	if ctx != nil {
		return nil
	}
	return invalid("ctx", "ctx is nil: give context.Background() if there is no other")
}

// ValidateAllPresent refuses a list with a member that is nil, such as an option.
func ValidateAllPresent[T any](field string, list []T) error {
	for i, member := range list {
		if err := ValidatePresent(fmt.Sprintf("%s[%d]", field, i), member); err != nil {
			return err
		}
	}
	return nil
}
