package cmdline

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/config"
)

// Flag types, as named by [pflag.Value.Type].
const (
	KindText     = "string"
	KindTexts    = "stringArray"
	kindBool     = "bool"
	kindDuration = "duration"
	kindNumber   = "uint64"
	kindSmall    = "uint32"
	kindByte     = "uint8"
	kindCount    = "int"
	kindNatural  = "uint"
	kindRate     = "float64"
	KindBytes    = "bytes"
)

// refuseValue turns a parse error into a message that describes the expected syntax. It serves
// flags, environment variables and configuration keys alike.
func refuseValue(flag *pflag.Flag, text string, refusal error) error {
	switch flag.Value.Type() {
	case kindBool:
		return errors.New(strconv.Quote(text) + " is neither true nor false")
	case kindNumber, kindSmall, kindByte, kindCount, kindNatural:
		return errors.New(strconv.Quote(text) + " " + integerFault(text, refusal))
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

// integerFault says why an integer flag rejected text.
func integerFault(text string, err error) string {
	n, notInteger := strconv.ParseInt(text, 10, 64)
	switch {
	case errors.Is(err, strconv.ErrRange):
		return "is out of range"
	case notInteger == nil && n < 0:
		return "must not be negative"
	}
	return "is not a whole number: use digits only, such as 10000"
}

// UseDecimal applies [config.Decimal] to the flags of cmd and its subcommands.
func UseDecimal(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		switch value := flag.Value.(type) {
		case *Field: // has its own parser
		case *recordingValue:
			value.Value = config.Decimal(value.Value)
		default:
			flag.Value = config.Decimal(value)
		}
	})
	for _, child := range cmd.Commands() {
		UseDecimal(child)
	}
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
	return "500ms, 30s, 15m or 24h; the largest unit is h, and the maximum 2562047h"
}
