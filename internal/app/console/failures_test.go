//go:build slow

package console_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func testFailureGroups(t *testing.T, s *site, b *browser) {
	// One long input fills the page of newest failures, so the others have to be counted.
	for i, code := range []string{"declined", "declined", "declined", "bank_down", "bank_down"} {
		id := fmt.Sprint("charge-", i)
		var input any
		if code == "bank_down" {
			input = strings.Repeat("x", 700_000)
		}
		_, err := work.Submit(t.Context(), s, "charge", input, work.ID(id))
		check(t, err)
		s.fail(t, id, code, fmt.Sprint("request ", i, " was rejected"))
	}
	s.submit(t, "charge", "charge-late")
	s.failAttempt(t, "charge", "no route")

	b.open("failures?kind=charge")
	b.await("the groups are counted", `[...document.querySelectorAll('.failures li')].map((li) => li.querySelector('strong').textContent + ' ' + li.querySelector('a').textContent)
		.join() === '3 charge: declined,2 charge: bank_down,1 charge: handler_failed'`)
	b.see("request 4 was rejected", "and 2 similar", "no route")
	b.picture()
	b.click("charge: declined")
	b.listed("charge-2", "charge-1", "charge-0")
	b.open("failures?kind=charge")
	b.click("Continue charge: bank_down")
	b.see("2 of 2 continued")
	b.fill("reason", "the bank is back")
	b.click("Start")
	b.focused("h1", "Bulk operations")
	b.see("the bank is back")
	b.await("it is done", `document.querySelector('.cards article').innerText.includes('2 of 2 continued')`)
	left, err := s.ListProcesses(t.Context(), registry.ProcessListFilter{Kind: "charge", Status: registry.StatusFailed}, registry.PageRequest{})
	check(t, err)
	if len(left.Items) != 3 {
		t.Errorf("%d have failed, want the 3 that were declined", len(left.Items))
	}
}

func testInnermostErrors(t *testing.T, s *site, b *browser) {
	for i, message := range []string{
		`step 'tools/call pyd_ai_ab' failed: handler_failed: KeyError: 0`,
		`step "ann's call" failed: handler_failed: step 'tool "cd"' failed: handler_failed: KeyError: 0`,
		`step "say \"ef\"" failed: handler_failed: KeyError: 0`,
		`look up: step "tool" failed: step_timeout: too slow`,
	} {
		id := fmt.Sprint("wrapped-", i)
		s.submit(t, "wrapped", id)
		s.fail(t, id, work.FailureHandler, message)
	}
	b.open("processes?status=failed&kind=wrapped")
	b.cells(".processes td.told", "step_timeout: look up: too slow,KeyError: 0,KeyError: 0,KeyError: 0")
	b.open("failures?kind=wrapped")
	b.cells(".failures .detail", "KeyError: 0 wrapped-2 and 2 similar,step_timeout: look up: too slow wrapped-3")
}
