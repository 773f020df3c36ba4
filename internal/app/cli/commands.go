package cli

import (
	"io"

	"github.com/spf13/cobra"
)

// Commands returns all commands, for lists of them. They cannot be run.
func Commands() *cobra.Command { return (&app{}).rootCommand() }

// WriteCompletion writes what "holdfast completion SHELL" writes. It panics for an unknown shell.
func WriteCompletion(shell string, to io.Writer) error { return shells[shell](Commands(), to) }
