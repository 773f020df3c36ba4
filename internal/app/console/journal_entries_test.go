//go:build slow

package console_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestThePanelTellsEntriesApart(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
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
	b.selected("wallet, step, retrying")
	b.see("Retrying step pay/wallet in")
	shows := func(panels map[string][]string) {
		t.Helper()
		for row, texts := range panels {
			b.clickRow(row)
			b.panelHas(texts...)
			if text := b.text(); strings.Contains(text, " finished") || strings.Contains(text, "undefined") {
				t.Errorf("the page says:\n%s", text)
			}
		}
	}
	shows(map[string][]string{
		"fraud check":              {"Version fraud check is 0"},
		"reserve, step, completed": {"18446744073709551615"},
		"card, step, failed":       {"pay/card", "declined: the card has expired"},
		"quote, step, interrupted": {"context canceled"},
		"cool off":                 {"Timer cool off started", "Timer cool off fired"},
		"payment":                  {"payment started waiting for a signal", "payment consumed signal 2"},
		"paid, signal":             {"<i>twelve</i>"},
		"skipped":                  {"Signal paid was skipped", "signal paid is not a number"},
		"approve":                  {"Question approve opened", "number 9007199254740993"},
		"legacy":                   {"Question legacy opened", "Question 5 sent"},
		"warning":                  {"audit is no longer called"},
		"new":                      {"Entry of kind future"},
		"poll":                     {"Snoozed"},
		"wallet":                   {"bank_down: no route", "Attempt 3 failed next run at"},
	})
	b.openDetails()
	b.await("the facts have both warnings", `['signal paid is not a number', 'audit is no longer called']
		.every((text) => document.querySelector('.facts').innerText.includes(text))`)
	b.picture()
	record(t, s, id, *journal.Closing(9007199254740993, registry.JSON("true"), 1), *journal.Closing(5, nil, 1),
		journal.Entry{Kind: journal.KindAnswered, Path: "approve", Question: 9007199254740993},
		journal.Entry{Kind: journal.KindExpired, Path: "review", Error: &journal.Error{Message: "no answer in time"}})
	b.hear("treeitem", "review")
	shows(map[string][]string{
		"approve": {"Question 9007199254740993 answered", "Question approve consumed its answer"},
		"legacy":  {"Question 5 closed without an answer"},
		"review":  {"Question review expired", "no answer in time"},
	})

	b.open("processes?look=1")
	b.see("bank_down: no route; step pay/wallet failed 3 times; retrying step pay/wallet in")
	b.await("the job is marked as failing", `document.querySelector('.processes .mark.failing') !== null`)
	b.fine()
}
