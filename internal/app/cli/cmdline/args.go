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

// AtLeastOne is like [One], but allows more arguments.
func AtLeastOne(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return Usagef(name, "%s needs at least one %s: %s", cmd.CommandPath(), name, cmd.UseLine())
		}
		return nil
	}
}

// OneAndCommand requires one argument, two dashes and a command to run. With mayBeEmpty, an empty
// argument is left for the cluster to reject.
func OneAndCommand(name string, mayBeEmpty bool) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch dash := cmd.ArgsLenAtDash(); {
		case len(args) == 0 || dash == 0 || args[0] == "" && !mayBeEmpty:
			return Usagef(name, "%s needs the %s: %s", cmd.CommandPath(), name, cmd.UseLine())
		case dash < 0 || dash == len(args):
			return Usagef("command", "%s needs a command after two dashes: %s", cmd.CommandPath(), cmd.UseLine())
		case dash > 1:
			return Usagef(name, "%s takes one %s before the two dashes, but got %d arguments", cmd.CommandPath(), name, dash)
		}
		return nil
	}
}

// Subject is the noun under which a shared command is called. "job" and "process" share one
// implementation of these commands, and differ only in the wording of help, errors and hints.
type Subject struct{ Name, Plural string }

var (
	JobSubject     = Subject{"job", "jobs"}
	ProcessSubject = Subject{"process", "processes"}
)

// SubjectOf returns the noun for hints about cmd: "job" under the job command, otherwise "process".
func SubjectOf(cmd *cobra.Command) Subject {
	if cmd != nil && cmd.HasParent() && cmd.Parent().Name() == JobSubject.Name {
		return JobSubject
	}
	return ProcessSubject
}

// Expand fills the placeholders {job} and {jobs} in a constant text.
func (n Subject) Expand(text string) string {
	return strings.NewReplacer("{job}", n.Name, "{jobs}", n.Plural).Replace(text)
}

// OneID requires the ID as the only argument.
func (n Subject) OneID() cobra.PositionalArgs { return One(n.Name + " id") }
