package ui

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Widths in bytes at which tables truncate user-supplied text.
const (
	MaxNameBytes   = 80
	MaxDetailBytes = 120
)

func ValueText(value registry.JSON) string { return Shorten(Compact(value), MaxDetailBytes) }

func ErrorText(code, message string) string {
	return Shorten(CodeAndMessage(code, message), MaxDetailBytes)
}

func CodeAndMessage(code, message string) string {
	if code == "" || message == "" {
		return code + message
	}
	if code == message {
		return code
	}
	return code + ": " + message
}

// Shorten truncates text to limit bytes and appends an ellipsis if it did.
func Shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return rules.CutText(text, limit) + "…"
}

// OneLine replaces control characters, so that untrusted text cannot move the cursor, break the
// columns or reverse the direction of the line.
func OneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control) {
			return ' '
		}
		return r
	}, text)
}

func Compact(value registry.JSON) string {
	var buf bytes.Buffer
	if err := json.Compact(&buf, value); err != nil {
		return string(value)
	}
	return buf.String()
}

func JSON(value any) string {
	text, err := registry.MarshalJSONText(value)
	if err != nil {
		return "unreadable: " + err.Error()
	}
	return Compact(text)
}

func Time(epochMs uint64) string {
	if epochMs == 0 {
		return ""
	}
	return time.UnixMilli(int64(epochMs)).UTC().Format("2006-01-02 15:04:05.000 UTC")
}

func Text(value *string) string {
	if value == nil {
		return ""
	}
	return *value
}

// Dash returns "-" for a nil or empty string.
func Dash(value *string) string { return cmp.Or(Text(value), "-") }

func Count(n int, noun string) string {
	switch {
	case n == 1:
		return "1 " + noun
	case strings.HasSuffix(noun, "s"):
		return strconv.Itoa(n) + " " + noun + "es"
	default:
		return strconv.Itoa(n) + " " + noun + "s"
	}
}

// MaxListed is how many names a summary shows.
const MaxListed = 10

// List joins at most limit names out of a total, and says how many it has omitted.
func List(names []string, total uint64, limit int) string {
	names = names[:min(len(names), limit)]
	text := strings.Join(names, ", ")
	if shown := uint64(len(names)); total > shown {
		text += " and " + Number(total-shown) + " more"
	}
	return text
}

func Number(n uint64) string { return strconv.FormatUint(n, 10) }

// Since formats the time between two timestamps of the cluster clock.
func Since(thenMs, nowMs uint64) string {
	return (time.Duration(nowMs-min(nowMs, thenMs)) * time.Millisecond).Round(time.Second).String()
}

// Author formats an author's name, and marks it if it was not authenticated.
func Author(author registry.Author) string {
	name := cmp.Or(author.Name, "unknown")
	if author.Unverified {
		name += " (not verified)"
	}
	return name
}
