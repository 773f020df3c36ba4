// Package cmdline parses the flags and arguments of commands, and defines their usage errors and exit
// codes.
package cmdline

import (
	"strings"

	"github.com/spf13/cobra"
)

// Noun returns a command that only groups subcommands. It needs a RunE, or cobra would print the
// help and exit successfully when the subcommand is missing.
func Noun(name, short, long, example string, verbs ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: name, Short: short, Long: long, Example: example,
		Args: func(cmd *cobra.Command, args []string) error {
			var names []string
			for _, verb := range verbs {
				if !verb.Hidden {
					names = append(names, verb.Name())
				}
			}
			choice := strings.Join(names, ", ")
			if len(args) == 0 {
				return Usagef("", "%s needs a command: %s", cmd.CommandPath(), choice)
			}
			return Usagef("", "unknown command %q for %s; available commands: %s", args[0], cmd.CommandPath(), choice)
		},
		RunE: func(*cobra.Command, []string) error { return nil },
	}
	cmd.AddCommand(verbs...)
	return cmd
}

// One requires exactly one argument, which errors call name.
func One(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) == 0:
			return Usagef(name, "%s needs the %s: %s", cmd.CommandPath(), name, cmd.UseLine())
		case len(args) > 1:
			return Usagef(name, "%s takes one %s, but got %d arguments", cmd.CommandPath(), name, len(args))
		}
		return nil
	}
}

func AtLeastOne(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return Usagef(name, "%s needs at least one %s: %s", cmd.CommandPath(), name, cmd.UseLine())
		}
		return nil
	}
}
