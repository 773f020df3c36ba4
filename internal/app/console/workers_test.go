//go:build slow

package console_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestWorkersAndCutLists(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	defer b.fine()
	b.open("workers")
	b.see("No workers are known.", "The list may be incomplete")

	s.submit(t, "email", "email-1")
	s.submit(t, "emial", "emial-1")
	s.next(t, "email")
	check(t, s.ReportWorker(t.Context(), registry.WorkerReport{Owner: worker, Kinds: []string{"email"}, Host: "mail-3", Version: "v9.9.9", Slots: 4, Hung: 2}))
	b.see("worker-7", "mail-3", "v9.9.9", "1 of 4", "2 hung handlers: read its log")
	b.picture()

	// A real leader gives this verdict only after 90 seconds.
	stub := func(method string, response any) {
		s.front.answers.Store(method, answer(func(string) (int, any) { return http.StatusOK, response }))
	}
	stub("ListWorkers", registry.WorkerList{Workers: []registry.Worker{}, Complete: true, Unserved: []registry.WorkCount{{Kind: "emial", Ready: 1}}})
	for _, address := range []string{"workers", "", "process?id=emial-1"} {
		b.open(address)
		b.see("o worker has asked for this kind")
	}
	stub("ListWorkers", registry.WorkerList{Workers: []registry.Worker{}, Complete: true, Unmatched: []registry.WorkCount{{Kind: "order", Ready: 1}}})
	b.open("workers")
	b.see("order: no worker has the handler version or client library for 1 queued job")

	// The times are since the last contact and since the last poll.
	times := func(name string, running, contactMs, pollMs uint64) registry.Worker {
		return registry.Worker{Name: name, Slots: 2, Running: running, LastContactMs: &contactMs, LastPollMs: &pollMs}
	}
	stub("ListWorkers", registry.WorkerList{Complete: true, Workers: []registry.Worker{
		times("polling", 0, 20_000, 0), times("full", 2, 9000, 600_000), times("draining", 1, 2000, 9000),
		times("exited", 0, 4000, 4000), times("killed", 1, 4000, 4000), times("killed when full", 2, 40_000, 600_000),
		{Name: "of an older leader", LastContactMs: new(uint64(50_000))}, {Name: "before the election", Running: 1},
	}})
	b.open("workers")
	b.cells(".workers td.state", "Idle,Busy,Busy,Disconnected,Disconnected,Disconnected,Idle,Unknown")

	counts := make([]registry.WorkCount, registry.MaxWorkCounts)
	for i := range counts {
		counts[i] = registry.WorkCount{Kind: fmt.Sprint("k", i), Running: 1}
	}
	stub("WorkCounts", map[string]any{"counts": counts})
	b.open("")
	b.see("Only the first 1,000 kinds")
	b.open("workers")
	b.accessible()
}
