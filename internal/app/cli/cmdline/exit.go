package cmdline

import (
	"fmt"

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

// UsageError reports an invalid command line or setting. No change was sent to the cluster.
type UsageError = config.Error

// Usagef returns a [UsageError] about a flag or an argument.
func Usagef(field, format string, args ...any) *UsageError {
	return config.Invalid(field, format, args...)
}

// BadFlag returns a [UsageError] for an invalid flag value.
func BadFlag(flag string, err error) *UsageError { return config.InvalidValue(flag, err) }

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
