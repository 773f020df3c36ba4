package config

import (
	"errors"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// Error reports a setting that cannot be used.
type Error struct {
	// Err has the message. Its field is the flag, variable or key at fault, if there is one.
	Err *registry.Error
	// Transient is set if the setting is valid but the file that it names is unusable: the file may
	// be mounted late or in the middle of a rotation, or the clock may not be set yet. A service
	// manager should restart the node after such an error.
	Transient bool
}

func (e *Error) Error() string { return e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

// Invalid returns an error about a flag, a variable or a key.
func Invalid(field, format string, args ...any) *Error {
	return &Error{Err: registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)}
}

func transient(field, format string, args ...any) *Error {
	err := Invalid(field, format, args...)
	err.Transient = true
	return err
}

// InvalidValue prefixes err with the flag. A [registry.Error] keeps its code and fields.
func InvalidValue(flag string, err error) *Error {
	var cause *registry.Error
	if !errors.As(err, &cause) {
		return Invalid(flag, "%s: %v", flag, err)
	}
	named := *cause
	if !strings.HasPrefix(named.Message, flag) {
		named.Message = flag + ": " + cause.Message
	}
	if named.Fields.Field == "" {
		named.Fields.Field = flag
	}
	return &Error{Err: &named}
}
