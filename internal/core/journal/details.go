package journal

import (
	"strings"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// Details are the parts of an entry that only help a person to debug a job. Spec 16.4.
type Details struct {
	// Title is the display name of a step.
	Title     string `json:"title,omitempty"`
	Arguments string `json:"arguments,omitempty"`
	Traceback string `json:"traceback,omitempty"`
}

const (
	maxStepTitleBytes = 256
	maxArgumentsBytes = 1 << 10
	maxTracebackBytes = 8 << 10
)

// AddDetails sets the details that are not empty, cut to their limits.
func (e *Entry) AddDetails(more Details) {
	if more == (Details{}) {
		return
	}
	if e.Details == nil {
		e.Details = new(Details)
	}
	if more.Title != "" {
		e.Details.Title = cutEnd(more.Title, maxStepTitleBytes)
	}
	if more.Arguments != "" {
		e.Details.Arguments = cutEnd(more.Arguments, maxArgumentsBytes)
	}
	if more.Traceback != "" {
		e.Details.Traceback = cutMiddle(more.Traceback, maxTracebackBytes)
	}
}

// cutEnd returns valid UTF-8 of at most limit bytes.
func cutEnd(text string, limit int) string {
	const mark = " …"
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= limit {
		return text
	}
	return rules.CutText(text, limit-len(mark)) + mark
}

// cutMiddle keeps both ends, because Python prints the innermost frame last, and the other languages first.
func cutMiddle(text string, limit int) string {
	const mark = "\n…\n"
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= limit {
		return text
	}
	half := (limit - len(mark)) / 2
	tail := len(text) - half
	for !utf8.RuneStart(text[tail]) {
		tail++
	}
	return rules.CutText(text, half) + mark + text[tail:]
}

// KeepsTraceback reports whether the nth failure of a step or job stores its traceback although a retry
// follows. Unlimited retries then add only a logarithmic amount to the state.
func KeepsTraceback(n uint64) bool { return n <= 4 || n&(n-1) == 0 }
