package cli

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// Flag types, as named by [pflag.Value.Type].
const (
	kindText     = "string"
	kindTexts    = "stringArray"
	kindBool     = "bool"
	kindDuration = "duration"
	kindNumber   = "uint64"
	kindSmall    = "uint32"
	kindCount    = "int"
	kindNatural  = "uint"
	kindRate     = "float64"
	kindBytes    = "bytes"
)

// refuseValue turns a parse error into a message that describes the expected syntax. It serves
// flags, environment variables and configuration keys alike.
func refuseValue(flag *pflag.Flag, text string, refusal error) error {
	switch flag.Value.Type() {
	case kindBool:
		return errors.New(strconv.Quote(text) + " is neither true nor false")
	case kindNumber, kindSmall, kindCount, kindNatural:
		return errors.New(strconv.Quote(text) + " is not a whole number, or is out of range")
	case kindRate:
		return errors.New(strconv.Quote(text) + " is not a number")
	case kindDuration:
		if _, err := time.ParseDuration(text); err == nil {
			return refusal
		}
		return errors.New(strconv.Quote(text) + " is not a duration: write " + suggestDuration(text))
	}
	return refusal
}

// timeWords lists common unit names that [time.ParseDuration] does not accept.
var timeWords = []struct {
	word string
	unit string
	many int
}{
	{"seconds", "s", 1}, {"secs", "s", 1}, {"minutes", "m", 1}, {"mins", "m", 1}, {"hours", "h", 1}, {"hrs", "h", 1},
	{"milliseconds", "ms", 1}, {"msecs", "ms", 1}, {"days", "h", 24}, {"weeks", "h", 7 * 24}, {"years", "h", 365 * 24},
}

// suggestDuration returns the duration that was probably intended, or a few examples.
func suggestDuration(text string) string {
	text = strings.ToLower(strings.Join(strings.Fields(text), ""))
	if _, err := time.ParseDuration(text); err == nil {
		return text
	}
	if _, err := time.ParseDuration(text + "s"); err == nil {
		return text + "s, or " + text + "ms"
	}
	word := strings.TrimLeft(text, "0123456789")
	if n, err := strconv.Atoi(strings.TrimSuffix(text, word)); err == nil && n < 1e6 {
		for _, known := range timeWords {
			if strings.HasPrefix(known.word, word) {
				return strconv.Itoa(n*known.many) + known.unit
			}
		}
	}
	return "500ms, 30s, 15m or 24h"
}

// checkFolders rejects a leading ~ in directory flags, which it recognizes by the placeholder in
// their usage. Only a shell expands ~, and not in --flag=~/x, so the command would create a
// directory named "~".
func (a *app) checkFolders(flags *pflag.FlagSet) (refusal error) {
	flags.VisitAll(func(flag *pflag.Flag) {
		if kind, _ := pflag.UnquoteUsage(flag); slices.Contains([]string{"directory", "dir", "folder"}, kind) && strings.HasPrefix(flag.Value.String(), "~") {
			refusal = a.blame(wrongUsage("--"+flag.Name, "--%s %s: ~ is not expanded here; use the full path", flag.Name, flag.Value))
		}
	})
	return refusal
}
