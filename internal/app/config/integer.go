package config

import (
	"regexp"

	"github.com/spf13/pflag"
)

// Decimal makes an integer flag read 010 as ten, where pflag would read it as octal. The explicit
// prefixes 0x, 0o and 0b keep their meaning. A value of any other type is returned unchanged.
func Decimal(value pflag.Value) pflag.Value {
	if integerType.MatchString(value.Type()) {
		return decimal{value}
	}
	return value
}

var (
	integerType = regexp.MustCompile(`^u?int\d*$`)
	zeroPadded  = regexp.MustCompile(`^([+-]?)0[0_]*(\d[\d_]*)$`)
)

type decimal struct{ pflag.Value }

func (d decimal) Set(text string) error {
	return d.Value.Set(zeroPadded.ReplaceAllString(text, "$1$2"))
}
