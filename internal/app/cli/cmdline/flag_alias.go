package cmdline

import (
	"github.com/spf13/pflag"
)

// aliasAnnotation marks a hidden alias. Its value is the name of the flag that it stands for.
const aliasAnnotation = "holdfast_alias"

// recordingValue remembers the last text given under one name of an aliased flag. The names share
// one underlying value, which therefore cannot reveal a conflict between them.
type recordingValue struct {
	pflag.Value
	text string
}

func (v *recordingValue) Set(text string) error {
	v.text = text
	return v.Value.Set(text)
}

// AddAlias registers alias as a hidden second name of an existing flag. It is a flag of its own,
// rather than a normalized name, so that the API lists include it. It is not marked as deprecated,
// because pflag would print a warning into the output of scripts.
func AddAlias(flags *pflag.FlagSet, alias, name string) {
	flag := flags.Lookup(name)
	hidden := flags.VarPF(&recordingValue{Value: flag.Value}, alias, "", flag.Usage)
	hidden.Hidden = true
	hidden.Annotations = map[string][]string{aliasAnnotation: {name}}
	flag.Value = &recordingValue{Value: flag.Value}
}

// CanonicalName returns the name under which the help lists a flag.
func CanonicalName(flag *pflag.Flag) string {
	if name := flag.Annotations[aliasAnnotation]; len(name) > 0 {
		return name[0]
	}
	return flag.Name
}

// ResolveAliases marks a flag as changed if its alias was given, so that commands only need to know
// the canonical name. It rejects different values under the two names.
func ResolveAliases(flags *pflag.FlagSet) (err error) {
	flags.Visit(func(alias *pflag.Flag) {
		flag := flags.Lookup(CanonicalName(alias))
		if flag == alias {
			return
		}
		aliasText, text := alias.Value.(*recordingValue).text, flag.Value.(*recordingValue).text
		if flag.Changed && aliasText != text {
			err = Usagef("--"+flag.Name, "--%s is an alias of --%s, and their values conflict (%q and %q): use only --%[2]s",
				alias.Name, flag.Name, aliasText, text)
		}
		flag.Changed = true
	})
	return err
}
