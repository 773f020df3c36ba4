//go:build slow

package jobcmd

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestStreamPrinter_EscapesControlCharacters(t *testing.T) {
	var stdout, stderr strings.Builder
	p := (&group{term: &ui.Terminal{Stdout: &stdout, Stderr: &stderr, Format: ui.FormatText}}).newStreamPrinter(true)
	p.terminal = true
	for _, chunk := range []registry.StreamChunk{{Text: "a\tü\r\n\x1b"}, {Text: "[2J\u009b\u202e"}, {Gap: true}, {Text: "b", Reset: true, Source: "new"}} {
		if err := p.add(chunk); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.finish(); err != nil || stdout.String() != "a\tü\n"+`\x1b[2J\x9b\u202e`+"\nb\n" {
		t.Errorf("stdout %q, %v", &stdout, err)
	}
	if notices := stderr.String(); strings.Count(notices, "\n") != 1 || !strings.Contains(notices, "dropped") {
		t.Errorf("stderr %q", notices)
	}
}
