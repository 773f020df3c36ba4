package cmdline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/registry"
)

// Exit codes shared by all commands.
const (
	ExitOK    = 0
	ExitError = 1
	ExitUsage = 2
	ExitBusy  = 3
	ExitLost  = 4
	// ExitRemoved means that the node was removed from its cluster, or that its data directory was
	// rolled back.
	ExitRemoved = 5
)

// AsUsageError converts an error about a setting, usually a [config.Error], to a [UsageError].
func AsUsageError(err error) error {
	if err == nil {
		return nil
	}
	if invalid, ok := errors.AsType[*config.Error](err); ok {
		return &UsageError{invalid.Err, invalid.Transient}
	}
	return Usagef("", "%v", err)
}

// UsageError reports an invalid command line. No change was sent to the cluster.
type UsageError struct {
	Err *registry.Error
	// Transient marks a transient failure: see [config.Error].
	Transient bool
}

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// Usagef returns a [UsageError] about a flag or an argument.
func Usagef(field, format string, args ...any) *UsageError {
	return &UsageError{Err: registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, format, args...)}
}

// BadFlag returns a [UsageError] for an invalid flag value.
func BadFlag(flag string, err error) *UsageError {
	var refusal *registry.Error
	if !errors.As(err, &refusal) {
		return Usagef(flag, "%s: %v", flag, err)
	}
	renamed := *refusal
	if !strings.HasPrefix(renamed.Message, flag) {
		renamed.Message = flag + ": " + refusal.Message
	}
	if renamed.Fields.Field == "" {
		renamed.Fields.Field = flag
	}
	return &UsageError{Err: &renamed}
}

// Exit codes of await for a process that did not succeed.
const (
	ExitFailed    = 5
	ExitCancelled = 6
	ExitAbandoned = 7
)

// ExitFor returns the error that selects the exit code for the state of a finished process.
func ExitFor(state registry.ProcessState) error {
	switch state {
	case registry.StateCompleted:
		return nil
	case registry.StateFailed:
		return ExitStatus(ExitFailed)
	case registry.StateCancelled:
		return ExitStatus(ExitCancelled)
	default:
		return ExitStatus(ExitAbandoned)
	}
}

// ExitStatus ends a command with an exit code. It prints nothing, because the result or the error
// has been printed already.
type ExitStatus int

func (s ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }
