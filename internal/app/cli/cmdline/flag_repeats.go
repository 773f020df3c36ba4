package cmdline

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// selectors are the flags that say what a command works on. Someone who repeats one means all of its
// values, whereas other flags are repeated to override a script's default.
var selectors = []string{"jobs", "kind", "status", "code", "id-prefix", "owner", "caused-by"}

// Overridden returns the selectors that take one value, but have several in the command line args.
func Overridden(cmd *cobra.Command, args []string) (names []string) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	last := make(map[string]string)
	// Cobra has parsed the same arguments, and reported any error.
	_ = flags.ParseAll(args, func(flag *pflag.Flag, value string) error {
		earlier, repeated := last[flag.Name]
		last[flag.Name] = value
		if repeated && earlier != value && flag.Value.Type() == KindText && slices.Contains(selectors, flag.Name) {
			names = append(names, flag.Name)
		}
		return nil
	})
	slices.Sort(names)
	return slices.Compact(names)
}
