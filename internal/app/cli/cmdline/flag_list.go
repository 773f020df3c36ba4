package cmdline

import (
	"encoding/csv"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// list is a [pflag.Value] for comma-separated lists; an item that contains a comma must be quoted.
// Unlike pflag's own slices, it trims whitespace around items and reads past the first line.
type list struct {
	members *[]string
	// given is set once the default has been replaced. Further values are appended.
	given bool
}

func BindList(flags *pflag.FlagSet, members *[]string, name string, byDefault []string, usage string) {
	*members = byDefault
	flags.Var(&list{members: members}, name, usage)
}

func (l *list) Set(text string) error {
	reader := csv.NewReader(strings.NewReader(text))
	reader.TrimLeadingSpace = true
	reader.FieldsPerRecord = -1
	lines, err := reader.ReadAll()
	if err != nil {
		return err
	}
	members := rules.Members(slices.Concat(lines...))
	if text != "" && len(members) == 0 {
		// For some flags an empty list means "all", which a stray comma must not select.
		return errors.New("the list is empty")
	}
	if l.given {
		members = append(*l.members, members...)
	}
	*l.members, l.given = members, true
	return nil
}

func (l *list) String() string {
	if l.members == nil || len(*l.members) == 0 {
		return ""
	}
	return "[" + strings.Join(*l.members, ",") + "]"
}

// Type returns pflag's name for string slices.
func (l *list) Type() string { return "stringSlice" }
