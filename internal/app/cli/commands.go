package cli

import (
	"io"

	"github.com/spf13/cobra"
)

// Commands returns the command tree for generating man pages and API lists. It cannot be executed.
func Commands() *cobra.Command { return (&app{}).rootCommand() }

// WriteCompletion writes the script of "holdfast completion SHELL". It panics on an unknown shell.
func WriteCompletion(shell string, to io.Writer) error { return shells[shell](Commands(), to) }
