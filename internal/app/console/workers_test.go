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
	b.see("worker-7", "mail-3", "v9.9.9", "1 of 4", "Hung handlers", "2: read its log")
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

	counts := make([]registry.WorkCount, registry.MaxWorkCounts)
	for i := range counts {
		counts[i] = registry.WorkCount{Kind: fmt.Sprint("k", i), Running: 1}
	}
	stub("WorkCounts", map[string]any{"counts": counts})
	b.open("")
	b.see("Only the first 1,000 kinds")
}
