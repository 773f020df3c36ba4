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
	b.see("order: no worker has the client library for 1 queued job")

	// The times are since the last contact and since the last poll.
	times := func(name string, running, contactMs, pollMs uint64) registry.Worker {
		return registry.Worker{Name: name, Slots: 2, Running: running, LastContactMs: &contactMs, LastPollMs: &pollMs}
	}
	stranded := []registry.HandlerVersionCount{{Kind: "order", Version: 2, Unfinished: 1, Unsuccessful: 3, NeedsNewerWorker: true}}
	stranded = append(stranded, registry.HandlerVersionCount{Kind: "order", Version: 2, Workflow: "python", Unfinished: 2, NeedsNewerWorker: true})
	stub("ListWorkers", registry.WorkerList{Complete: true, HandlerVersions: stranded, Workers: []registry.Worker{
		times("polling", 0, 20_000, 0), times("full", 2, 9000, 600_000), times("draining", 1, 2000, 9000),
		times("exited", 0, 4000, 4000), times("killed", 1, 4000, 4000), times("killed when full", 2, 40_000, 600_000),
		{Name: "has not polled", LastContactMs: new(uint64(50_000))}, {Name: "before the election", Running: 1},
	}})
	b.open("workers")
	b.cells(".workers td.state", "Idle,Busy,Busy,Disconnected,Disconnected,Disconnected,Idle,Unknown")
	b.see("order: no worker is new enough for 1 job of version 2", "2 jobs of version 2 (workflow)")

	stub("ListWorkers", registry.WorkerList{Complete: true, Workers: []registry.Worker{{Name: "early", AwaitsFormat: true}, {Name: "new", Language: "go"}}})
	b.open("workers")
	b.see("No plain jobs until the storage format is raised", "Plain jobs record turns (go)")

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

func TestWorkers_HandlerVersions(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	defer b.fine()
	begin := func(id string, versions ...registry.HandlerVersion) {
		s.submit(t, "order", id)
		_, err := s.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: worker, TTLMs: 600_000, Limit: 1, Kinds: []string{"order"}, Start: true, HandlerVersions: versions})
		check(t, err)
	}
	begin("unversioned")
	begin("versioned", registry.HandlerVersion{Kind: "order", Version: 2})
	s.submit(t, "order", "fresh")
	b.open("workers")
	b.see("order (v2)")
	b.cells(".versions td", "0,1,0,0,2,1,0,1")
	b.open("processes?kind=order&version=0")
	b.see("1 job matches", "unversioned")
}
