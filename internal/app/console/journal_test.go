package console_test

import (
	"errors"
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
		!strings.Contains(text, `"lines":[{"kind":"result","name":"a","value":["<b>",18446744073709551615]},null,null]`) {
		t.Errorf("%d %s", status, text)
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

func TestTheTimelineTellsEntriesApart(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	nodetest.Eventually(t, "the cluster has format 3", func() error {
		status, err := s.ClusterStatus(t.Context())
		if err == nil && status.Members[0].Format < 3 {
			return errors.New("it has an older one")
		}
		return err
	})
	const id, hour = "order-17", 3_600_000
	s.submit(t, "order", id)
	claimed := s.next(t, "order")
	declined := &journal.Error{Code: "declined", Message: "the card has expired"}
	record(t, s, id,
		journal.Entry{Kind: journal.KindVersion, Path: "fraud check", Value: registry.JSON("0")},
		journal.Entry{Kind: journal.KindResult, Path: "reserve", Value: registry.JSON(`{"seat":18446744073709551615}`)},
		journal.Entry{Kind: journal.KindFailure, Path: "pay/card", Error: declined},
		journal.Entry{Kind: journal.KindInterrupted, Path: "quote", Error: &journal.Error{Message: "context canceled"}},
		journal.Entry{Kind: journal.KindTimer, Path: "cool off", DelayMs: 1000},
		journal.Entry{Kind: journal.KindFired, Path: "cool off"},
		journal.Entry{Kind: journal.KindListen, Path: "payment", Signal: "paid"},
		journal.Entry{Kind: journal.KindSignal, Name: "paid", Value: registry.JSON(`"<i>twelve</i>"`)},
		journal.Entry{Kind: journal.KindSkipped, Signal: "paid", Ordinal: 1, Error: &journal.Error{Message: "signal paid is not a number"}},
		journal.Entry{Kind: journal.KindReceived, Path: "payment", Signal: "paid", Ordinal: 2},
		journal.Entry{Kind: journal.KindQuestion, Path: "approve", N: 1, Value: registry.JSON("9007199254740993")},
		journal.Entry{Kind: journal.KindCounted, Name: "work.question legacy", N: 1, Value: registry.JSON("5")},
		journal.Entry{Kind: journal.KindCounted, Name: "work.asked 5", N: 1, Value: registry.JSON("4102444800000")},
		journal.Entry{Kind: journal.KindWarning, Error: &journal.Error{Message: "the step audit is no longer called"}},
		journal.Entry{Kind: "future", Path: "new"},
		journal.Entry{Kind: journal.KindRetry, Path: "poll", N: 1, DelayMs: 1000},
		journal.Entry{Kind: journal.KindRetry, Path: "pay/wallet", N: 3, Attempts: 3, DelayMs: hour, Error: &journal.Error{Code: "bank_down", Message: "no route"}})
	check(t, s.Park(t.Context(), completion(claimed), registry.Parking{Until: registry.Moment{AfterMs: hour}}))

	b.open("process?id=" + id)
	b.see("Version fraud check is 0", "Step reserve completed", "18446744073709551615", "Step pay/card failed permanently", "declined: the card has expired",
		"quote was interrupted", "Timer cool off started", "Timer cool off fired", "payment started waiting for a signal", "<i>twelve</i>", "Signal paid was skipped",
		"payment consumed signal 2", "Question approve opened", "number 9007199254740993", "Question legacy opened", "Question 5 sent", "Entry of kind future",
		"Step poll snoozed", "Step pay/wallet failed on attempt 3, next attempt at", "Retrying step pay/wallet in")
	b.await("the facts have the failing step and both warnings", `['step pay/wallet failed 3 times: bank_down: no route', 'signal paid is not a number', 'audit is no longer called']
		.every((text) => document.querySelector('.facts').innerText.includes(text))`)
	if text := b.text(); strings.Contains(text, " finished") || strings.Contains(text, "undefined") {
		t.Errorf("the page says:\n%s", text)
	}
	b.picture()
	record(t, s, id, *journal.Closing(9007199254740993, registry.JSON("true"), 1), *journal.Closing(5, nil, 1),
		journal.Entry{Kind: journal.KindAnswered, Path: "approve", Question: 9007199254740993},
		journal.Entry{Kind: journal.KindExpired, Path: "review", Error: &journal.Error{Message: "no answer in time"}})
	b.see("Question 9007199254740993 answered", "Question 5 closed without an answer", "Question approve consumed its answer", "Question review expired")

	b.open("processes?look=1")
	b.see("step pay/wallet failed 3 times: bank_down: no route; retrying step pay/wallet in")
	b.await("the job is marked as failing", `document.querySelector('.processes .mark.failing') !== null`)
	b.fine()
}
