package rules

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ShellWord quotes text for a POSIX shell if necessary, so that suggested commands are safe to
// paste. Use it for the value of a flag, and [ShellOperand] for a positional argument. The console
// has a copy in text.js.
//
// Characters that would not survive being displayed and copied become octal escapes in $'…'. So do
// apostrophes and backslashes: logs and JSON double each backslash, which would turn the usual way
// to escape an apostrophe into the end of the quotation.
func ShellWord(text string) string {
	if text != "" && !strings.ContainsFunc(text, func(r rune) bool {
		return needsEscape(r) || !strings.ContainsRune("-_./:,@", r) && !unicode.IsLetter(r) && !unicode.IsDigit(r)
	}) {
		return text
	}
	var escaped strings.Builder
	for rest := text; rest != ""; {
		r, size := utf8.DecodeRuneInString(rest)
		// Browsers collapse consecutive spaces.
		if needsEscape(r) || strings.HasPrefix(rest, "  ") {
			for _, b := range []byte(rest[:size]) {
				fmt.Fprintf(&escaped, `\%03o`, b)
			}
		} else {
			escaped.WriteRune(r)
		}
		rest = rest[size:]
	}
	if escaped.Len() == len(text) {
		return "'" + text + "'"
	}
	return "$'" + escaped.String() + "'"
}

func needsEscape(r rune) bool {
	return r == '\'' || r == '\\' || r == utf8.RuneError || !unicode.IsPrint(r) ||
		unicode.In(r, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}

// ShellOperand is like [ShellWord] for a positional argument, which must come after all flags. It
// inserts "--" before text that would be taken for a flag.
func ShellOperand(text string) string {
	if strings.HasPrefix(text, "-") {
		return "-- " + ShellWord(text)
	}
	return ShellWord(text)
}
