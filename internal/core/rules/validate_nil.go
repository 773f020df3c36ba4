package rules

import (
	"context"
	"fmt"
	"reflect"
)

// ValidatePresent rejects a nil argument, including a nil pointer or function inside an interface,
// which would otherwise panic later, perhaps in another goroutine.
func ValidatePresent(field string, value any) error {
	v := reflect.ValueOf(value)
	if v.IsValid() && (v.Kind() != reflect.Pointer && v.Kind() != reflect.Func || !v.IsNil()) {
		return nil
	}
	return invalid(field, "%s is nil", field)
}

// ValidateContext rejects a nil context.
func ValidateContext(ctx context.Context) error {
	if ctx != nil {
		return nil
	}
	return invalid("ctx", "ctx is nil: pass context.Background() if you have no context")
}

// ValidateAllPresent rejects a list with a nil element, such as a nil option.
func ValidateAllPresent[T any](field string, list []T) error {
	for i, member := range list {
		if err := ValidatePresent(fmt.Sprintf("%s[%d]", field, i), member); err != nil {
			return err
		}
	}
	return nil
}
