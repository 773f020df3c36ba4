package cli

import (
	"encoding/csv"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// list is the value of a flag with commas between its members; quotes keep a comma in a
// member. Lists of pflag keep the blanks around a member, and end with the first line.
type list struct {
	members *[]string
	// given: the members are no longer the default, and more are added to them.
	given bool
}

func bindList(flags *pflag.FlagSet, members *[]string, name string, byDefault []string, usage string) {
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
		// For some flags an empty list means all, which nobody asks for by a comma.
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

// Type is the name that pflag has for such flags.
func (l *list) Type() string { return "stringSlice" }
