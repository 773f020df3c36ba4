package cmdline

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// RejectRepeats returns a usage error if the command line args has different values for a flag that takes
// one, or for a key of a KEY=VALUE flag. The parser would silently use only the last.
func RejectRepeats(cmd *cobra.Command, args []string) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	given := make(map[string]string)
	// Cobra has parsed the same arguments, and reported any syntax error.
	return flags.ParseAll(args, func(flag *pflag.Flag, text string) error {
		for name, value := range singleValues(flag, text) {
			// The error omits the values, which may be secrets.
			if earlier, repeated := given[name]; repeated && earlier != value {
				return Usagef("--"+flag.Name, "--%s takes one value, but got several: remove the others, or run the command once for each", name)
			}
			given[name] = value
		}
		return nil
	})
}

// singleValues returns, by name, the values in a flag's text that a repeat of the flag would replace.
func singleValues(flag *pflag.Flag, text string) map[string]string {
	values := make(map[string]string)
	switch flag.Value.Type() {
	case KindTexts, "stringSlice":
	case "stringToString":
		for pair := range strings.SplitSeq(text, ",") {
			if key, value, ok := strings.Cut(pair, "="); ok {
				values[flag.Name+" "+key] = value
			}
		}
	default:
		values[flag.Name] = text
	}
	return values
}
