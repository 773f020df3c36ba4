//go:build slow

package console_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestDialogs checks that each action does what its dialog shows, once.
func TestDialogs(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, s.front.URL)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *browser)
	}{
		{"all matching uses the typed filter", testTypedFilter},
		{"a changed job is not repaired", testChangedJob},
		{"a lost response", testLostResponses},
		{"a rejected action can be corrected", testRejectedAction},
		{"a lease that has ended is not taken", testEndedLease},
		{"a key under a paused prefix", testPausedPrefix},
		{"a bad filter keeps its form", testBadFilter},
		{"emoji and non-breaking spaces are text", testOrdinaryText},
	} {
		t.Run(test.name, func(t *testing.T) {
			defer s.front.answers.Clear()
			test.run(t, s, b.in(t))
			b.in(t).fine()
		})
	}
}

func (s *site) submitFailed(t *testing.T, kind, id string, options ...work.Option) {
	t.Helper()
	s.submit(t, kind, id, options...)
	s.fail(t, id, "down", "the service is down")
}

// hasRepairs checks how often a job has been continued or restarted.
func (s *site) hasRepairs(t *testing.T, id string, want int) {
	t.Helper()
	job, err := s.GetProcess(t.Context(), id)
	check(t, err)
	if len(job.PastLives) != want {
		t.Errorf("%s was repaired %d times, want %d", id, len(job.PastLives), want)
	}
}

// loseResponse lets the node apply the next call of a method, and responds that its outcome is unknown.
func (s *site) loseResponse(method string) {
	s.front.answers.Store(method, answer(func(request string) (int, any) {
		s.front.answers.Delete(method)
		if response, err := http.Post("http://"+s.Nodes[0].HTTPAddr()+"/api/v1/"+method, "application/json", strings.NewReader(request)); err == nil {
			response.Body.Close()
		}
		return http.StatusGatewayTimeout, map[string]any{"code": "OutcomeUnknown", "message": "no response arrived", "definite": false}
	}))
}

func testTypedFilter(t *testing.T, s *site, b *browser) {
	s.submitFailed(t, "letter", "letter-1")
	s.submitFailed(t, "letter", "letter-2", work.Label("team", "a=b"))
	b.open("processes?status=failed&kind=letter&last=1h")
	b.see("2 jobs match")

	// The click ends the typing, and so arrives while the new list is loading.
	loading, load := context.WithCancel(t.Context())
	defer load()
	s.front.answers.Store("SearchProcesses", answer(func(string) (int, any) {
		<-loading.Done()
		return 0, nil
	}))
	b.typeInto("[name=label]", "team=a=b")
	b.clickAt(b.centerOf("Restart all matching"), 1)
	b.offers("dialog h2", "")
	load()
	b.see("1 job matches")
	b.click("Restart all matching")
	b.see("Filter: status failed, kind letter, roots only, label team=a=b, registered since ", "1 of 1 restarted")
	b.picture()
	b.fill("reason", "the service is back")
	b.click("Start")
	b.focused("h1", "Bulk operations")
	b.see("1 of 1 restarted")
	s.hasRepairs(t, "letter-1", 0)
	s.hasRepairs(t, "letter-2", 1)
}

func testChangedJob(t *testing.T, s *site, b *browser) {
	for name, change := range map[string]func(id string){
		"continued": func(id string) {
			_, err := s.ContinueProcess(t.Context(), id, registry.Continuation{})
			check(t, err)
			s.fail(t, id, "down", "the service is still down")
		},
		"recorded": func(id string) { record(t, s, id, journal.Entry{Kind: journal.KindResult, Path: "charge"}) },
	} {
		id := "order-" + name
		s.submitFailed(t, "order", id)
		b.open("process?id=" + id)
		b.repairBy("restart")
		b.see("Discards nothing", "Restart job")
		change(id)
		b.fill("reason", "nothing has run")
		b.click("Restart job")
		b.see("This job has changed, so it was not repaired.")
	}
	b.picture()
	s.hasRepairs(t, "order-continued", 1)
	s.hasRepairs(t, "order-recorded", 0)
}

func testLostResponses(t *testing.T, s *site, b *browser) {
	confirmTwice := func(method, button string, between func()) {
		s.loseResponse(method)
		b.click(button)
		b.see("The action may have been applied.")
		b.focused("dialog button", button)
		b.pictureAt(method)
		between()
		b.press(kb.Enter)
		b.await("the dialog is closed", `!document.querySelector('dialog')`)
	}

	s.submitFailed(t, "parcel", "parcel-1")
	b.open("process?id=parcel-1")
	b.click("Repair")
	b.fill("reason", "the service is back")
	confirmTwice("ContinueProcess", "Continue job", func() { s.fail(t, "parcel-1", "down", "not for long") })
	s.hasRepairs(t, "parcel-1", 1)

	b.open("processes?status=failed&kind=parcel")
	b.click("Restart all matching")
	b.fill("reason", "start over")
	confirmTwice("StartBulk", "Start", func() {
		b.await("the request cannot be edited", `Boolean(document.querySelector('dialog [inert] [name=reason]'))`)
	})
	b.focused("h1", "Bulk operations")
	b.saysOnce("start over")

	check(t, work.SetSchedule(t.Context(), s, work.ScheduleSpec{Name: "yearly", Times: "0 3 1 7 *", Kind: "audit"}))
	b.open("schedules")
	b.click("Run yearly")
	confirmTwice("RunSchedule", "Run schedule", func() {})
	b.open("processes?kind=audit")
	b.see("1 job matches")
}

// A client session stores a rejection too, so a corrected request needs a new request ID.
func testRejectedAction(t *testing.T, s *site, b *browser) {
	spec := work.ScheduleSpec{Name: "monthly", Times: "0 3 1 * *", Kind: "statement"}
	check(t, work.SetSchedule(t.Context(), s, spec))
	b.open("schedules")
	b.click("Run monthly")
	check(t, s.RemoveSchedule(t.Context(), registry.ScheduleKey{Name: spec.Name, Kind: spec.Kind}))
	b.click("Run schedule")
	b.await("it is rejected", `/monthly.*\.$/.test(document.querySelector('dialog .problem').textContent) && !document.body.innerText.includes('may have been applied')`)
	check(t, work.SetSchedule(t.Context(), s, spec))
	b.click("Run schedule")
	b.focused("h1", "monthly-by-hand-")
}

func testEndedLease(t *testing.T, s *site, b *browser) {
	s.submit(t, "render", "render-1")
	first := s.next(t, "render")
	b.open("process?id=render-1")
	b.click("Take from worker")
	check(t, s.CompleteProcessLease(t.Context(), completion(first)))
	s.next(t, "render")
	b.fill("reason", "it hangs")
	b.click("Take job")
	b.see("That lease has ended, so nothing was taken.")
}

func testPausedPrefix(t *testing.T, s *site, b *browser) {
	for _, name := range []string{"ann", "ben"} {
		s.submit(t, "export", "export-"+name, work.LimitKeys("tenant/"+name))
	}
	check(t, s.PauseLimit(t.Context(), registry.LimitTarget{Key: "tenant/", Each: true}, "migration"))
	check(t, s.PauseLimit(t.Context(), registry.LimitTarget{Key: "tenant/ben"}, "unpaid"))
	b.open("limits?prefix=tenant/")
	b.see("Paused with all keys under tenant/ by", "migration", "unpaid")
	b.offers(".cards .actions", "Resume")
	b.picture()
	b.accessible()
	b.click("Resume tenant/ben")
	b.click("Resume dispatch")
	b.await("only the pause of the prefix is left", `!document.body.innerText.includes('unpaid')`)
	b.offers(".cards .actions", "")
	b.click("tenant/")
	b.focused("h1", "Limits")
	b.click("Resume tenant/")
	b.click("Resume dispatch")
	s.next(t, "export")
}

func testBadFilter(t *testing.T, s *site, b *browser) {
	s.submitFailed(t, "invoice", "invoice-1")
	for _, test := range []struct{ address, field, text, corrected string }{
		{"processes?status=failed&kind=invoice&id=invoice", "version", "new", "1 job matches"},
		{"processes?status=failed&kind=invoice", "label", "=a", "1 job matches"},
		{"inbox?kind=invoice", "label", "=a", "No open question matches."},
	} {
		b.open(test.address)
		field := "[name=" + test.field + "]"
		b.typeInto(field, test.text+kb.Enter)
		b.await("the filter is rejected", `Boolean(document.querySelector('main .filter + .problem'))`)
		b.focused(field, "")
		b.offers("main .actions, main table", "")
		b.pictureAt(test.address[:5] + "-" + test.field)
		b.typeInto(field, kb.Backspace+kb.Enter)
		b.see(test.corrected)
	}
	b.open("processes?status=failed&since=yesterday")
	b.see("Invalid filter since=yesterday.", "More filters")
	b.accessible()
}

func testOrdinaryText(t *testing.T, s *site, b *browser) {
	const ordinary = "👩🏽\u200d💻 ❤️\u200d🔥 1️⃣ 10\u202f000\u00a0€"
	const id = "👨\u200d👩\u200d👧 a\u00a0b\u00a0c\u00a0d\u00a0e\u00a0f\u00a0g"
	s.submit(t, "greeting", id)
	s.fail(t, id, "rude", ordinary+" a\u200db c\u00a0 d")
	b.open("process?id=" + url.QueryEscape(id))
	b.offers("h1", id)
	b.await("only what hides has a sign", fmt.Sprintf(`document.body.textContent.includes(%q)`, ordinary+" a⟨U+200D⟩b c⟨U+00A0⟩ d"))
	b.picture()
}
