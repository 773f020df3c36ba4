package rules_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

var shellOperands = map[string]string{
	"customer/müller-1": `customer/müller-1`,
	"":                  `''`,
	"x;touch $(y) *":    `'x;touch $(y) *'`,
	"~a":                `'~a'`,
	"--force":           `-- --force`,
	"-a b":              `-- '-a b'`,
	`O'Brien\`:          `$'O\047Brien\134'`,
	"a\n\x1b1":          `$'a\012\0331'`,
	"a  b":              `$'a\040 b'`,
	"\u202e\u3164\xff":  `$'\342\200\256\343\205\244\377'`,
}

func TestShellOperand(t *testing.T) {
	for text, want := range shellOperands {
		if got := rules.ShellOperand(text); got != want {
			t.Errorf("%q is quoted as %s, want %s", text, got, want)
		}
	}
}

func FuzzShellWordIsOneQuotation(f *testing.F) {
	for text := range shellOperands {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		word := rules.ShellWord(text)
		if word == text && text != "" && !strings.ContainsAny(text, " \t\n'\"\\$`;&|<>()*?[]{}~#!=") {
			return
		}
		inner := word[strings.Index(word, "'")+1 : len(word)-1]
		decoded, err := strconv.Unquote(`"` + strings.ReplaceAll(inner, `"`, `\"`) + `"`)
		if err != nil || decoded != text || strings.Contains(inner, "'") || strings.Contains(inner, `\`) != (word[0] == '$') {
			t.Errorf("%q is quoted as %s", text, word)
		}
	})
}
