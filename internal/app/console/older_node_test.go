//go:build slow

package console_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/console"
)

// During an upgrade, a load balancer can send the calls of this version's page to a node of 0.3.0.

func TestOlderNode_ServesLargeValues(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	proxy := proxyTo(s.Nodes[0].HTTPAddr())
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == console.CallerPath {
			http.NotFound(w, r)
			return
		}
		// 0.3.0 compares the whole header.
		if r.Header.Get("Holdfast-Accept") != "large-values" {
			r.Header.Del("Holdfast-Accept")
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(older.Close)
	b := openBrowser(t, older.URL)
	testLargeValues(t, s, b)
	s.submit(t, "order", "order-17")
	b.open("process?id=order-17")
	b.offers(".actions button", "Signal,Cancel")
	b.fine()
}

func TestOlderNode_JournalAdvancesWithoutThrough(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	s.submit(t, "order", "order-17")
	s.front.answers.Store("EventsAfter", answer(func(request string) (int, any) {
		events := []map[string]any{}
		switch {
		case strings.Contains(request, `"after_sequence":0`):
			events = append(events, map[string]any{"sequence": 1, "at_ms": 1, "event_type": "order.packed"})
		case strings.Contains(request, `"after_sequence":1`):
			events = append(events, map[string]any{"sequence": 2, "at_ms": 2, "event_type": "order.shipped"})
		}
		return http.StatusOK, map[string]any{"events": events, "more": len(events) > 0}
	}))
	b := openBrowser(t, s.front.URL)
	b.open("process?id=order-17")
	b.openDetails()
	b.see("order.packed", "order.shipped")
	b.fine()
}
