//go:build slow

package console_test

import (
	"net/http"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestFailureHandler_LinksBothJobs(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	s.submit(t, "import", "<b>import", func(r *registry.ProcessRegistration) { r.OnFailure = "mark-failed" })
	b.open("process?id=%3Cb%3Eimport")
	b.see("Failure handler\nmark-failed")
	s.fail(t, "<b>import", "bad_file", "the file is empty")
	handler := s.next(t, "mark-failed")
	b.click(handler.Record.ID)
	b.see("Handles the failure of\n<b>import")
	b.click("<b>import")
	b.focused("h1", "<b>import")
	b.picture()

	// A handler stays due only while the state is full, so the proxy supplies these states.
	for text, state := range map[string]registry.FailureHandler{"due, not created yet": {Due: true}, "canceled by an operator": {Canceled: true}} {
		failed, err := s.GetProcess(registry.WithView(t.Context()), "<b>import")
		check(t, err)
		failed.Runs.FailureHandler = &state
		s.front.answers.Store("GetProcess", answer(func(string) (int, any) { return http.StatusOK, failed }))
		b.see("mark-failed: " + text)
	}
	b.fine()
}
