package userinput

import (
	"regexp"
	"strings"
)

// typos lists what a shell, a service manager or a template engine would have removed or replaced.
// In a reason, @ stands for the matching text.
var typos = []struct {
	pattern *regexp.Regexp
	reason  string
}{
	{regexp.MustCompile(`(?s)^~.*`), "~ is not expanded here"},
	{regexp.MustCompile(`\$\{[^}]*\}?|\$\([^)]*\)?|\$[A-Za-z_]\w*|\{\{[^}]*\}*|%[A-Za-z_]\w+%|\B%[A-Za-z]\b`), "@ is not expanded here"},
	{regexp.MustCompile(`(?s)^["'“”„‘’].*`), "the quotation marks are part of the value"},
	{regexp.MustCompile(`\r$`), "it ends with a carriage return, from a file with Windows line endings"},
	{regexp.MustCompile(`^[\s\pZ\p{Cf}]|[\s\pZ\p{Cf}]$`), "it starts or ends with whitespace or an invisible character"},
}

// Typo explains why a name, an address or a path was probably not meant literally, or returns "".
// end is the offset after the last suspicious part.
//
// Callers report such a value rather than correct it: it may name something that already exists.
func Typo(value string) (reason string, end int) {
	for _, typo := range typos {
		for _, at := range typo.pattern.FindAllStringIndex(value, -1) {
			if reason == "" {
				reason = strings.Replace(typo.reason, "@", value[at[0]:at[1]], 1)
			}
			end = max(end, at[1])
		}
	}
	return reason, end
}
