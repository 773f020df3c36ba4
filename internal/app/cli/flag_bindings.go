package cli

import (
	"encoding"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/registry"
)

// field is a [pflag.Value] that writes directly into a field of the request, so that each request
// field is mentioned only where its flag is bound.
type field struct {
	kind, text string
	set        func(text string) error
	// words lists the allowed values of an enum flag.
	words []string
	// orNone makes an empty value a no-op.
	orNone bool
	// late defers parsing until the command runs, for values that may come from a file or stdin.
	// They are collected in texts, and never read for --help or completion.
	late  bool
	texts []string
}

func (f *field) Type() string   { return f.kind }
func (f *field) String() string { return f.text }

func (f *field) Set(text string) error {
	f.text = text
	if f.kind != kindTexts {
		f.texts = nil // the last value wins
	}
	switch {
	case text == "" && f.orNone:
	case f.late:
		f.texts = append(f.texts, text)
	default:
		return f.set(text)
	}
	return nil
}

// readLate parses the flags whose parsing was deferred.
func readLate(flags *pflag.FlagSet) (err error) {
	var reads []func() error
	stdin := 0
	flags.Visit(func(flag *pflag.Flag) {
		f, ok := flag.Value.(*field)
		if !ok {
			return
		}
		for _, text := range f.texts {
			if text == "-" {
				stdin++
			}
			if stdin > 1 {
				err = wrongUsage("--"+flag.Name, "--%s: only one flag can be read from stdin", flag.Name)
			}
			reads = append(reads, func() error { return f.set(text) })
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

// bindWord binds a flag to an enum.
func bindWord[T ~uint8, P interface {
	*T
	registry.Word
	encoding.TextUnmarshaler
}](flags *pflag.FlagSet, into P, name, usage string) *field {
	f := &field{kind: kindText, text: into.String()}
	for word := T(1); P(&word).Known(); word++ {
		f.words = append(f.words, P(&word).String())
	}
	f.set = func(text string) error {
		// The help and the manual use the US spelling, and the released enum values do not.
		if text == "canceled" && slices.Contains(f.words, "cancelled") {
			text = "cancelled"
		}
		if !slices.Contains(f.words, text) {
			return fmt.Errorf("%q is not one of %s", text, strings.Join(f.words, ", "))
		}
		return into.UnmarshalText([]byte(text))
	}
	flags.Var(f, name, usage)
	return f
}

// bindOptional binds a flag to a string pointer that stays nil unless the flag is given.
func bindOptional(flags *pflag.FlagSet, into **string, name, usage string) {
	flags.Var(&field{kind: kindText, set: func(text string) error { *into = &text; return nil }}, name, usage)
}

// bindMs binds a duration flag to a number of milliseconds.
func bindMs(flags *pflag.FlagSet, into *uint64, name string, least, most time.Duration, usage string) {
	f := &field{kind: kindDuration, set: func(text string) error {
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

// bindForm binds a flag to a JSON value.
func (a *app) bindForm(flags *pflag.FlagSet, into form, name, usage string) *field {
	f := &field{kind: kindText, late: true, set: func(text string) error { return a.readForm("--"+name, text, into) }}
	flags.Var(f, name, usage)
	return f
}

// readForm decodes a JSON flag strictly. The registry ignores unknown fields for forward
// compatibility, but on a command line they are typos whose content would be lost silently.
func (a *app) readForm(flag, text string, into form) error {
	raw, err := a.readJSON(flag, text)
	if err != nil {
		return err
	}
	if err := registry.UnmarshalStrict(raw, into); err != nil {
		return badFlag(flag, err)
	}
	return nil
}
