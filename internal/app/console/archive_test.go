//go:build slow

package console_test

import (
	"math"
	"strings"
	"testing"
)

func TestJobNotFound_PointsToTheArchive(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	const page, advice = "process?id=%3Cb%3Eimport", "holdfast archive get '<b>import'"
	b.open(page)
	b.see("Job not found.")
	if text := b.text(); strings.Contains(text, "archive") {
		t.Errorf("without an archive, the page says:\n%s", text)
	}

	check(t, s.RegisterArchive(t.Context(), "a", ""))
	b.see("Job not found.", advice)
	b.picture()

	// The job is deleted while its page is open.
	s.submit(t, "import", "<b>import")
	s.fail(t, "<b>import", "bad_file", "the file is empty")
	b.see("the file is empty")
	_, err := s.PruneTerminalProcesses(t.Context(), math.MaxInt64)
	check(t, err)
	b.see("Showing the last data received.", advice)
	b.fine()
}
