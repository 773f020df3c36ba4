package cmdline

import (
	"encoding"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Field is a [pflag.Value] that writes directly into a field of the request, so that each request
// Field is mentioned only where its flag is bound.
type Field struct {
	Kind, text string
	Parse      func(text string) error
	// Words lists the allowed values of an enum flag.
	Words []string
	// OrNone makes an empty value a no-op.
	OrNone bool
	// Late defers parsing until the command runs, for values that may come from a file or stdin.
	// They are collected in texts, and never read for --help or completion.
	Late  bool
	texts []string
}

func (f *Field) Type() string   { return f.Kind }
func (f *Field) String() string { return f.text }

func (f *Field) Set(text string) error {
	f.text = text
	if f.Kind != KindTexts {
		f.texts = nil // the last value wins
	}
	switch {
	case text == "" && f.OrNone:
	case f.Late:
		f.texts = append(f.texts, text)
	default:
		return f.Parse(text)
	}
	return nil
}

// ReadLate parses the flags whose parsing was deferred.
func ReadLate(flags *pflag.FlagSet) (err error) {
	var reads []func() error
	stdin := 0
	flags.Visit(func(flag *pflag.Flag) {
		f, ok := flag.Value.(*Field)
		if !ok {
			return
		}
		for _, text := range f.texts {
			if text == "-" {
				stdin++
			}
			if stdin > 1 {
				err = Usagef("--"+flag.Name, "--%s: only one flag can be read from stdin", flag.Name)
			}
			reads = append(reads, func() error { return f.Parse(text) })
		}
		f.texts = nil
	})
	for _, read := range reads {
		if err == nil {
			err = read()
		}
	}
	return err
}

// BindWord binds a flag to an enum.
func BindWord[T ~uint8, P interface {
	*T
	registry.Word
	encoding.TextUnmarshaler
}](flags *pflag.FlagSet, into P, name, usage string) *Field {
	f := &Field{Kind: KindText, text: into.String()}
	for word := T(1); P(&word).Known(); word++ {
		f.Words = append(f.Words, P(&word).String())
	}
	f.Parse = func(text string) error {
		// The help and the manual use the US spelling, and the enum values do not.
		if text == "canceled" && slices.Contains(f.Words, "cancelled") {
			text = "cancelled"
		}
		if !slices.Contains(f.Words, text) {
			return fmt.Errorf("%q is not one of %s", text, strings.Join(f.Words, ", "))
		}
		return into.UnmarshalText([]byte(text))
	}
	flags.Var(f, name, usage)
	return f
}

// BindOptional binds a flag to a string pointer that stays nil unless the flag is given.
func BindOptional(flags *pflag.FlagSet, into **string, name, usage string) {
	flags.Var(&Field{Kind: KindText, Parse: func(text string) error { *into = &text; return nil }}, name, usage)
}

// BindMs binds a duration flag to a number of milliseconds.
func BindMs(flags *pflag.FlagSet, into *uint64, name string, least, most time.Duration, usage string) {
	f := &Field{Kind: kindDuration, Parse: func(text string) error {
		d, err := time.ParseDuration(text)
		if err == nil && (d < least || d > most) {
			err = fmt.Errorf("%v is not between %v and %v", d, least, most)
		}
		*into = uint64(d.Milliseconds())
		return err
	}}
	if *into > 0 {
		f.text = (time.Duration(*into) * time.Millisecond).String()
	}
	flags.Var(f, name, usage)
}

// BindForm binds a flag to a JSON value.
func BindForm(cmd *cobra.Command, into form, name, usage string) *Field {
	f := &Field{Kind: KindText, Late: true, Parse: func(text string) error { return ReadForm(cmd.InOrStdin(), "--"+name, text, into) }}
	cmd.Flags().Var(f, name, usage)
	return f
}

// ReadForm decodes a JSON flag strictly. The registry ignores unknown fields for forward
// compatibility, but on a command line they are typos whose content would be lost silently.
func ReadForm(stdin io.Reader, flag, text string, into form) error {
	raw, err := readJSON(stdin, registry.MaxJSONBytes, flag, text)
	if err != nil {
		return err
	}
	if err := registry.UnmarshalStrict(raw, into); err != nil {
		return BadFlag(flag, err)
	}
	return nil
}

// Require marks flags as required.
func Require(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		if err := cmd.MarkFlagRequired(name); err != nil {
			panic(fmt.Sprintf("%s has no flag %s", cmd.Name(), name))
		}
	}
}

// form is a value with custom JSON encoding.
type form interface {
	json.Marshaler
	json.Unmarshaler
}

// list is a [pflag.Value] for comma-separated lists; an item that contains a comma must be quoted.
// Unlike pflag's own slices, it trims whitespace around items and reads past the first line.
type list struct {
	members *[]string
	// given is set once the default has been replaced. Further values are appended.
	given bool
}

// BindList binds a flag to a comma-separated list.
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
