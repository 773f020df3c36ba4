package mockmodel

import (
	"fmt"
	"strings"
)

const plan = `[
{"tool": "search", "argument": "electric bus running costs"},
{"tool": "fetch", "argument": "fleet-report.txt"},
{"tool": "search", "argument": "battery range in winter"},
{"tool": "calculate", "argument": "210000 / (0.37 * 70000)"}
]`

const answer = `You asked: “%s” This is what I found.

%s
I recommend replacing the buses on the short routes as they wear out, and keeping diesel on the ` +
	"six long routes until the depot can charge at midday.\n"

// replyTo returns the plan, or an answer that quotes the notes which follow the first line of the
// instructions. It is about buses, whatever the question.
func replyTo(instructions, question string) string {
	_, notes, ok := strings.Cut(instructions, "\n")
	if !ok {
		return plan
	}
	var list strings.Builder
	for note := range strings.Lines(notes) {
		list.WriteString("• " + note)
	}
	return fmt.Sprintf(answer, question, &list)
}
