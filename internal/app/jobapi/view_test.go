package jobapi_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

func TestGetJob_HasTheView(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	a.get("j").has(`{"state": "running", "view": {"phase": "queued", "holder": "", "waits": []}}`)
	x := a.poll()
	x.advance(`"records": [{"path": "q", "question": true}, {"path": "s", "signal": "paid"}, {"path": "lost", "signal": "lost"}, {"path": "t", "timer_ms": 0}]`)
	x.advance(`"records": [{"path": "q/send", "sent_within_ms": %d}]`, day)
	x.advance(`"waits": [{"path": %q, "members": ["lost", "t"]}]`, string(journal.GroupSelect.Path("", []journal.Path{"lost", "t"}))).has(`{"resolved": [{}, {"winner": "t"}]}`)
	a.get("j").has(`{"view": {"phase": "running", "holder": "w", "waits": []}}`)
	x.suspend(`"waits": [{"path": "q"}, {"path": "s"}]`)
	a.get("j").has(`{"view": {"phase": "waiting", "waits": [{"type": "signal", "name": "paid"}, {"type": "answer", "name": "q"}, {"type": "time"}]}}`)
	a.call("CancelJob", `{"job_id": "j"}`)
	a.get("j").has(`{"view": {"phase": "finished", "waits": []}}`)
}

func TestView_IsServedThroughAFollowerOnlyOnRequest(t *testing.T) {
	a := start(t, 3, nil)
	a.submit("j", "")
	a.poll()
	// More events than a process has without an index.
	for progress := range 10 {
		a.call("AppendEvent", `{"process_id": "j", "request": {"event_type": "work.progress", "payload": %d}}`, progress)
	}
	for accept, view := range map[string]string{"": "null", "large-values": "null", "large-values, view": `{"phase": "running", "holder": "w", "progress": null}`} {
		a.accept = accept
		for method, body := range map[string]string{"ListProcesses": `{}`, "ListNonTerminal": `{}`, "SearchProcesses": `{"query": {}}`} {
			a.call(method, "%s", body).has(`{"records": [{"id": "j", "view": %s}]}`, view)
		}
	}
	a.accept = "view"
	a.call("GetProcess", `{"process_id": "j"}`).has(`{"view": {"holder": "w", "progress": 9}}`)
}
