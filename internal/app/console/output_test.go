//go:build slow

package console_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/holdfast-registry/holdfast/registry"
)

func testOutput(t *testing.T, s *site, b *browser) {
	s.submit(t, "chat", "chat")
	claimed, sequence := s.next(t, "chat"), uint64(0)
	write := func(texts ...registry.StreamText) {
		t.Helper()
		sequence++
		rejected, err := s.WriteStreams(t.Context(), []registry.StreamWrite{{ProcessID: "chat", Fence: *claimed.Lease.Fence(), Sequence: sequence, Texts: texts}})
		check(t, errors.Join(append(rejected, err)...))
	}
	shows := func(text string) {
		t.Helper()
		b.await("the pane shows "+text, fmt.Sprintf(`[...document.querySelectorAll('.output pre')].map((pre) => pre.textContent).join('|') === %q`, text))
	}
	b.open("process?id=chat")
	write(registry.StreamText{Stream: "answer", Source: "/0", First: true, Text: "<b>Hi</b>\n\t\u202e"},
		registry.StreamText{Stream: "answer", Source: "draft", First: true, Text: "It is"})
	write(registry.StreamText{Stream: "answer", Source: "/0", Text: "!"}, registry.StreamText{Stream: "answer", Source: "draft", Text: " warm"})
	shows("<b>Hi</b>\n\t⟨U+202E⟩!|It is warm")
	write(registry.StreamText{Stream: "answer", Source: "draft", First: true, Text: "It is cold"},
		registry.StreamText{Stream: "notes", Source: "draft", First: true, Text: "first line\n"})
	shows("<b>Hi</b>\n\t⟨U+202E⟩!|It is cold")
	b.focus(".output [type=checkbox]")
	b.press(" ")
	shows("<b>Hi</b>\n\t⟨U+202E⟩!|It is warm|It is cold")
	b.picture()

	b.click("Stream notes")
	shows("first line\n")
	// The reader is away while the stream overflows, and finds a gap.
	b.click("Nodes")
	b.see("n1 is the leader.")
	for range 6 {
		write(registry.StreamText{Stream: "notes", Source: "draft", Text: strings.Repeat(strings.Repeat("é", 49)+"\n", 2500)})
	}
	write(registry.StreamText{Stream: "notes", Source: "draft", Text: "last line"})
	b.do("go back", chromedp.Evaluate[chromedp.Void]("void history.back()"))
	b.await("the pane has only what follows the gap, and is at its end", `(() => {
		const pane = document.querySelector('.output .text'), text = pane.textContent
		return text.startsWith('Earlier text has been dropped.') && !text.includes('first line') && text.endsWith('last line') &&
			pane.scrollHeight - pane.scrollTop - pane.clientHeight < 24
	})()`)
}

func testOutputWithoutLineBreaks(t *testing.T, s *site, b *browser) {
	s.submit(t, "ramble", "ramble")
	fence := *s.next(t, "ramble").Lease.Fence()
	b.open("process?id=ramble")
	for i := range uint64(5) {
		end := fmt.Sprint("end ", i)
		text := registry.StreamText{Stream: "notes", Source: "draft", First: i == 0, Text: strings.Repeat("and so on ", 24_000) + end}
		rejected, err := s.WriteStreams(t.Context(), []registry.StreamWrite{{ProcessID: "ramble", Fence: fence, Sequence: i + 1, Texts: []registry.StreamText{text}}})
		check(t, errors.Join(append(rejected, err)...))
		// The page must keep up, because a gap would drop the earlier text for it.
		b.await("the pane ends with "+end, fmt.Sprintf(`document.querySelector('.output .text').textContent.endsWith(%q)`, end))
	}
	length, err := chromedp.Run(b.ctx, chromedp.Evaluate[int](`[...document.querySelectorAll('.output pre')].reduce((sum, pre) => sum + pre.textContent.length, 0)`))
	check(t, err)
	if length < 1<<19 || length > 1<<20 {
		t.Fatalf("the pane has %d characters, want between 512 KiB and 1 MiB", length)
	}
	b.see("Earlier text has been dropped.")
}
