//go:build slow

package console_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/console"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
	"github.com/holdfast-registry/holdfast/work"
)

func record(t *testing.T, r registry.Registry, id string, entries ...journal.Entry) {
	t.Helper()
	for _, entry := range entries {
		request, err := entry.Request()
		check(t, err)
		_, err = r.AppendEvent(t.Context(), id, request, nil)
		check(t, err)
	}
}

func TestTheJournalRouteRespondsAsTheAPIDoes(t *testing.T) {
	t.Parallel()
	cluster := nodetest.Start(t, 1, func(c *node.Config) { c.HTTPAddr = "127.0.0.1:0" })
	c, err := client.Dial(cluster.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	check(t, err)
	defer c.Close()
	_, err = work.Submit(t.Context(), c, "order", 1, work.ID("p"))
	check(t, err)
	record(t, c, "p", journal.Entry{Kind: journal.KindResult, Path: "a", Value: registry.JSON(`["<b>",18446744073709551615]`)})
	_, err = c.AppendEvent(t.Context(), "p", registry.CancelRequest("p", nil), nil)
	check(t, err)
	post := func(path, body, site string) (status int, text string) {
		request, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+cluster.Nodes[0].HTTPAddr()+path, strings.NewReader(body))
		check(t, err)
		request.Header.Set("Content-Type", "application/json")
		request.Header.Set("Sec-Fetch-Site", site)
		response, err := http.DefaultClient.Do(request)
		check(t, err)
		defer response.Body.Close()
		data, err := io.ReadAll(response.Body)
		check(t, err)
		return response.StatusCode, string(data)
	}

	const events = `{"process_id":"p","after_sequence":0}`
	if status, text := post(console.JournalPrefix+"EventsAfter", events, "same-origin"); status != http.StatusOK ||
		!strings.Contains(text, `"value":{"text":"[\"<b>\",18446744073709551615]","size":28},"line":{"kind":"result","name":"a"},"row":{"key":"a",`) {
		t.Errorf("%d %s", status, text)
	}
	_, err = work.Submit(t.Context(), c, "order", 1, work.ID("traced"))
	check(t, err)
	record(t, c, "traced", journal.Entry{Kind: journal.KindTrace, Trace: []string{"c a"}})
	if _, text := post(console.JournalPrefix+"EventsAfter", `{"process_id":"traced"}`, "same-origin"); text != `{"events":[],"more":false,"through":1}` {
		t.Errorf("a trace note: %s", text)
	}
	long := `"` + strings.Repeat("é", 1000) + `"`
	_, err = work.Submit(t.Context(), c, "order", 1, work.ID("long"))
	check(t, err)
	record(t, c, "long", journal.Entry{Kind: journal.KindResult, Path: "a", Value: registry.JSON(long)})
	for query, want := range map[string]string{"": strings.Repeat("é", 127) + `","size":2002,"cut":true}`, "?whole": long[1:2001] + `\"","size":2002}`} {
		if _, text := post(console.JournalPrefix+"EventsAfter"+query, `{"process_id":"long"}`, "same-origin"); !strings.Contains(text, `{"text":"\"`+want) {
			t.Errorf("a long value with %q: %s", query, text)
		}
	}
	for _, rejected := range [][2]string{{events, "cross-site"}, {`{"process_id":"unknown"}`, "same-origin"}, {`{`, "same-origin"}} {
		status, text := post(console.JournalPrefix+"EventsAfter", rejected[0], rejected[1])
		if wantStatus, want := post(httpapi.Prefix+"EventsAfter", rejected[0], rejected[1]); status != wantStatus || text != want || status == http.StatusOK {
			t.Errorf("%q gets %d %s, and from the API %d %s", rejected, status, text, wantStatus, want)
		}
	}
	if status, _ := post(console.JournalPrefix+"GetProcess", `{"process_id":"p"}`, "same-origin"); status != http.StatusNotFound {
		t.Errorf("another method gets %d", status)
	}
}
