package cmdline

import (
	"errors"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/config"
)

// Environment supplies the flags that the command line lacks, and remembers where they came from.
type Environment struct {
	// Lookup reads an environment variable.
	Lookup func(name string) (string, bool)
	// Sources has the origin of each flag that came from a variable or the configuration file.
	Sources config.Sources
}

// Load sets the flags that are still unset from the environment and the configuration file.
func (e *Environment) Load(flags *pflag.FlagSet) error {
	e.Sources = make(config.Sources)
	return e.Sources.Load(flags, e.Lookup, refuseValue)
}

// FlagOrVariable returns the value of a flag, or else of a variable with a name of its own, and which
// of them it is. source is empty if neither is set.
func (e *Environment) FlagOrVariable(flags *pflag.FlagSet, flag, variable string) (value, source string) {
	if flags.Changed(flag) {
		return flags.Lookup(flag).Value.String(), "--" + flag
	}
	if value, _ = e.Lookup(variable); value == "" {
		return "", ""
	}
	return value, variable
}

// Blame prefixes a usage error with the variable, or the file and line, that set the flag at fault.
func (e *Environment) Blame(err error) error {
	var usage *UsageError
	if !errors.As(err, &usage) {
		return err
	}
	return &UsageError{Err: e.Sources.Locate(usage.Err), Transient: usage.Transient}
}
