//go:build slow

package console_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// pythonTraceback is longer than its box, and ends inside a library.
var pythonTraceback = "Traceback (most recent call last):\n" +
	strings.Repeat("  File \"/venv/lib/python3.13/site-packages/agents/tools.py\", line 52, in call\n    return await tool(**arguments)\n", 20) +
	"  File \"/app/support.py\", line 41, in lookup_order\n    return orders[0]\n           ~~~~~~^^^\n" +
	"  File \"/venv/lib/python3.13/site-packages/frames/table.py\", line 7, in __getitem__\n    raise KeyError(key)\nKeyError: 0\n"

// panelHas waits until the panel of the selected row has all the texts.
func (b *browser) panelHas(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.await("the panel has "+text, fmt.Sprintf(`document.querySelector('.row-details').innerText.includes(%q)`, text))
	}
}

// clickRow clicks the first row of the waterfall whose accessible name begins with a text.
func (b *browser) clickRow(label string) {
	b.t.Helper()
	// A click at coordinates could miss, because the page may move between measuring and clicking.
	b.await("there is the row "+label, fmt.Sprintf(`([...document.querySelectorAll('[role=treeitem]')].find((row) => row.textContent.startsWith(%q)).click(), true)`, label))
	b.selected(label)
}

// openDetails unfolds the timeline and the settings.
func (b *browser) openDetails() {
	b.t.Helper()
	b.await("the details are open", `document.querySelector('.run-details').open = true`)
}

// marks waits until the marked frame of the traceback has a text, and is in view without scrolling.
func (b *browser) marks(text string) {
	b.t.Helper()
	b.await("the marked frame has "+text, fmt.Sprintf(`(() => {
		const frame = document.querySelector('.traceback .own'), { left, top, bottom } = frame.getBoundingClientRect()
		return frame.textContent.includes(%q) && [top + 2, bottom - 2].every((y) => document.elementFromPoint(left + 10, y) === frame)
	})()`, text))
}

func (b *browser) saysOnce(text string) {
	b.t.Helper()
	b.await("the page says once: "+text, fmt.Sprintf(`document.body.innerText.split(%q).length === 2`, text))
}

func (s *site) awaitFinished(t *testing.T, id string) {
	t.Helper()
	nodetest.Eventually(t, id+" has finished", func() error {
		job, err := s.GetProcess(t.Context(), id)
		if err == nil && job.EndedAtMs == 0 {
			return errors.New("it has not")
		}
		return err
	})
}

// failBecause fails a job with the error of a recorded failure, as a handler does that passes it on.
func (s *site) failBecause(t *testing.T, claimed registry.ClaimedProcess, cause journal.Entry) {
	t.Helper()
	output := journal.Failed(cause.Error.Code, cause.Error.Message)
	output.Raw = journal.RawCauses([]journal.Path{cause.Path})
	_, err := s.CompleteProcess(t.Context(), claimed.Record.ID, output, claimed.Lease.Fence())
	check(t, err)
	check(t, s.CompleteProcessLease(t.Context(), completion(claimed)))
}

func (s *site) log(t *testing.T, claimed registry.ClaimedProcess, sequence uint64, source, text string) {
	t.Helper()
	texts := []registry.StreamText{{Stream: "log", Source: source, First: true, Text: text}}
	rejected, err := s.WriteStreams(t.Context(), []registry.StreamWrite{{ProcessID: claimed.Record.ID, Fence: *claimed.Lease.Fence(), Sequence: sequence, Texts: texts}})
	check(t, errors.Join(append(rejected, err)...))
}

func lookUpOrder(context.Context) (string, error) {
	return "", errors.New("order 17 is not in the table")
}

func testFailedTool(t *testing.T, s *site, b *browser) {
	s.runWorker(t, func(w *work.Worker) {
		work.Handle(w, "support", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			_, err := work.Do(ctx, run, "request", func(ctx context.Context) (string, error) {
				work.Logger(ctx, run).Info("asking the model")
				return "call lookup_order", nil
			}, work.StepTitle("small-model"))
			if err != nil {
				return "", err
			}
			return work.Do(work.Scope(ctx, "turn"), run, "tools/call", func(ctx context.Context) (string, error) {
				work.Logger(ctx, run).Info("reading the table")
				return lookUpOrder(ctx)
			}, work.StepTitle("lookup_order"), work.StepArguments(map[string]int{"order": 17}), work.StepAttempts(3), work.StepBackoff(time.Millisecond, time.Millisecond))
		})
	})
	s.submit(t, "support", "ticket")
	s.awaitFinished(t, "ticket")

	b.open("process?id=ticket")
	b.outlined("ticket .small-model .turn ..lookup_order")
	b.selected("lookup_order, step, failed")
	b.marks("debugging_test.go:")
	b.panelHas("turn/tools/call", `{"order":17}`, "Attempt 3 failed", "Attempt 1 failed", "earlier attempt")
	b.await("the log has the step's lines of all attempts, and no others", `document.querySelector('.log').innerText.match(/msg=".*"/g).join() === Array(3).fill('msg="reading the table"').join()`)
	b.openDetails()
	b.saysOnce("order 17 is not in the table")
	b.await("the timeline has no steps", `!/request|tools/.test(document.querySelector('.run-details').innerText)`)
	b.accessible()

	t.Run("by mouse", func(t *testing.T) {
		b := b.in(t)
		b.clickRow("small-model")
		b.panelHas(`"call lookup_order"`, "asking the model")
		b.do("reload", chromedp.Reload())
		b.selected("small-model")
		b.clickRow("ticket")
		b.panelHas(`"for": "ticket"`, "asking the model", "reading the table")
		b.saysOnce("order 17 is not in the table")
		b.click("lookup_order")
		b.marks("debugging_test.go:")
		b.await("the address has the row", `new URLSearchParams(location.search).get('row') === 'turn/tools%2Fcall'`)
	})
	t.Run("by keyboard", func(t *testing.T) {
		b := b.in(t)
		b.open("process?id=ticket&row=")
		b.selected("ticket, job, failed")
		b.tabTo("[role=tree]")
		b.press(kb.End + kb.Enter)
		b.focused(".row-details", "lookup_order")
		b.marks("debugging_test.go:")
		b.press(kb.Tab)
		b.focused(".traceback", "debugging_test.go:")
		b.press(kb.Tab + kb.Tab + kb.Enter)
		b.await("an earlier attempt has its own traceback", `document.querySelector('.entries .traceback') !== null`)
		b.press(kb.Escape)
		b.focused("[role=tree]", "")
	})
	b.click("Repair")
	b.see("keeps 1 result", "lookup_order (turn/tools/call)")
}

// tabTo presses the tab key until the focus is on such an element.
func (b *browser) tabTo(selector string) {
	b.t.Helper()
	for range 50 {
		b.press(kb.Tab)
		if evaluate[bool](b, fmt.Sprintf(`document.activeElement.matches(%q)`, selector)) {
			return
		}
	}
	b.t.Fatalf("the tab key does not reach %s", selector)
}

func testCauseInChild(t *testing.T, s *site, b *browser) {
	s.submit(t, "triage", "triage")
	s.submit(t, "helper", "helper", work.CausedBy("triage"))
	parent, child := s.next(t, "triage"), s.next(t, "helper")
	keyError := &journal.Error{Code: work.FailureHandler, Message: "KeyError: 0"}
	inParent := journal.Entry{Kind: journal.KindFailure, Path: "ask/helper", Child: "helper", Error: keyError}
	inChild := journal.Entry{Kind: journal.KindFailure, Path: "tool", Error: keyError, Details: &journal.Details{Traceback: pythonTraceback}}
	// The failures before and after the cause were handled.
	record(t, s, "helper", journal.Entry{Kind: journal.KindFailure, Path: "before", Error: keyError}, inChild, journal.Entry{Kind: journal.KindFailure, Path: "after", Error: keyError})
	s.failBecause(t, child, inChild)
	record(t, s, "triage", journal.Entry{Kind: journal.KindSpawn, Path: "ask/helper", Child: "helper", JobKind: "helper"}, inParent)
	s.failBecause(t, parent, inParent)

	for _, address := range []string{"process?id=triage", "process?id=triage&row=ask/helper/tool"} {
		b.open(address)
		b.selected("tool, step, failed")
		b.marks("line 41, in lookup_order\n    return orders[0]")
	}
	b.open("process?id=triage&row=ask/helper/gone")
	b.selected("helper, child, failed")
	b.accessible()
}

func testHandlerTraceback(t *testing.T, s *site, b *browser) {
	s.submit(t, "import", "import")
	note := func(message, traceback string) journal.Entry {
		return journal.Entry{Kind: journal.KindTraceback, Error: &journal.Error{Code: work.FailureHandler, Message: message}, Details: &journal.Details{Traceback: traceback}}
	}
	record(t, s, "import", note("row 12", "Error: row 12\n    at get (/app/node_modules/csv/index.js:1:2)\n    at parse (/app/import.ts:12:5)"), note("row 1", "Error: row 1\n    at open (/app/import.ts:3:5)"))
	s.failAttempt(t, "import", "row 1")
	check(t, s.ReleaseForRetry(t.Context(), completion(s.next(t, "import")), registry.Retry{})) // as after a sleep
	s.failAttempt(t, "import", "row 12")

	b.open("process?id=import")
	b.outlined("import")
	b.marks("at parse (/app/import.ts:12:5)")
	b.panelHas("Attempt 2 failed", "1 wake-up", "Attempt 1 failed")
	b.see("Attempts\n2")
	b.do("unfold the first attempt", chromedp.Evaluate[chromedp.Void](`document.querySelector('.entries summary').click()`))
	b.panelHas("at open (/app/import.ts:3:5)")
	b.openDetails()
	b.see("fencing token", "Disposition")
	b.accessible()
}

func testRepeatedTraceback(t *testing.T, s *site, b *browser) {
	s.submit(t, "relapse", "relapse")
	// An empty place stands for a note that is not stored again.
	fail := func(message, place string) {
		claimed := s.next(t, "relapse")
		if place != "" {
			failure := &journal.Error{Code: work.FailureHandler, Message: message}
			record(t, s, "relapse", journal.Entry{Kind: journal.KindTraceback, Error: failure, Details: &journal.Details{Traceback: "    at " + place + ":1:1"}})
		}
		retry := registry.Retry{NotBefore: registry.Moment{AfterMs: 1}, Failure: &registry.RunFailure{Code: work.FailureHandler, Message: message}}
		check(t, s.ReleaseForRetry(t.Context(), completion(claimed), retry))
		b.open("process?id=relapse")
	}
	fail("A", "first.ts")
	fail("B", "second.ts")
	fail("A", "")
	b.cells(".part > .traceback .own", "    at first.ts:1:1")

	// The same error now comes from two places.
	fail("A", "third.ts")
	b.cells(".part > .traceback .own", "    at third.ts:1:1")
	fail("A", "")
	b.panelHas("This attempt stored no new traceback.", "third.ts", "first.ts")
}

func testHostileDetails(t *testing.T, s *site, b *browser) {
	hostile := func(where string) string { return "</pre><img src=x onerror=alert(1)>\u202e" + where }
	shown := func(where string) string { return strings.Replace(hostile(where), "\u202e", "⟨U+202E⟩", 1) }
	s.submit(t, "hostile", "hostile")
	claimed := s.next(t, "hostile")
	const path = "a&row=#?%25"
	s.log(t, claimed, 1, path, hostile("log"))
	failure := journal.Entry{
		Kind: journal.KindFailure, Path: path, Error: &journal.Error{Code: "<i>", Message: hostile("message")},
		Details: &journal.Details{Title: hostile("title"), Arguments: hostile("arguments"), Traceback: hostile("traceback") + "\n    at " + hostile("frame") + ":1:2"},
	}
	answer := journal.Closing(7, registry.JSON("true"), 1)
	record(t, s, "hostile", journal.Entry{
		Kind: journal.KindQuestion, Path: "approve", N: 1, Value: registry.JSON("7"),
		Prompt: &journal.Prompt{Title: "Refund <b>all</b>?", Payload: registry.JSON(`{"note":"<script>alert(2)</script>","cents":18446744073709551615}`)},
	}, failure)
	request, err := answer.Request()
	check(t, err)
	_, err = s.AppendEvent(registry.WithAuthor(t.Context(), "<u>ann"), "hostile", request, nil)
	check(t, err)
	s.failBecause(t, claimed, failure)

	const clean = `!document.querySelector('main :is(img, script, u)') && !document.querySelector('main').innerHTML.includes('\u202e')`
	b.open("process?id=hostile")
	b.panelHas(shown("title"), shown("message"), shown("arguments"), shown("traceback"), shown("frame"), shown("log"))
	b.await("nothing became HTML", clean)
	b.clickRow("Refund <b>all</b>?, question, approved")
	b.panelHas("<script>alert(2)</script>", "18446744073709551615", "Answered by\n<u>ann (unverified)", "Answer\ntrue")
	b.await("nothing became HTML", clean)
	b.clickRow("</pre>")
	b.do("reload", chromedp.Reload())
	b.selected("</pre>")
}

func testDroppedLog(t *testing.T, s *site, b *browser) {
	s.submit(t, "chatty", "chatty")
	claimed := s.next(t, "chatty")
	s.log(t, claimed, 1, "first", "hello\n")
	record(t, s, "chatty", journal.Entry{Kind: journal.KindResult, Path: "first", Value: registry.JSON("1")})
	b.open("process?id=chatty&row=first")
	b.panelHas("hello")
	for i := range uint64(5) {
		s.log(t, claimed, i+2, fmt.Sprint("later ", i), strings.Repeat("and so on\n", 24_000))
	}
	b.open("process?id=chatty&row=first")
	b.panelHas("The oldest lines of this job’s log have been dropped.")
}

func testLogRetention(t *testing.T, _ *site, b *browser) {
	s := startSite(t, 1, func(c *node.Config) { c.StreamRetention = time.Millisecond })
	s.submit(t, "brief", "brief")
	claimed := s.next(t, "brief")
	s.log(t, claimed, 1, "tool", "hello\n")
	failure := journal.Entry{Kind: journal.KindFailure, Path: "tool", Error: &journal.Error{Code: "broken"}}
	record(t, s, "brief", failure)
	s.failBecause(t, claimed, failure)
	nodetest.Eventually(t, "the log is dropped", func() error {
		for chunk, err := range work.Follow(t.Context(), s.Client, "brief", "log", "") {
			if err != nil || chunk.Gap {
				return err
			}
		}
		return errors.New("it is retained")
	})
	b.base = "http://" + s.Nodes[0].HTTPAddr()
	b.open("process?id=brief")
	b.panelHas("Stream retention has dropped")
}

func testDisplayNames(t *testing.T, s *site, b *browser) {
	s.submit(t, "named", "named")
	claimed := s.next(t, "named")
	s.log(t, claimed, 1, "agent__request", "hello\n")
	retry := journal.Entry{Kind: journal.KindRetry, Path: "agent__request", N: 1, Attempts: 1, DelayMs: 3_600_000, Error: &journal.Error{Message: "busy"}, Details: &journal.Details{Title: "small-model"}}
	retry.Usage = journal.Units{"tokens": 130, "input_tokens": 104, "output_tokens": 26}
	request, err := retry.Request()
	check(t, err)
	_, err = s.AppendEvent(t.Context(), "named", request, claimed.Lease.Fence())
	check(t, err)
	check(t, s.Park(t.Context(), completion(claimed), registry.Parking{Until: registry.Moment{AfterMs: 3_600_000}}))

	b.open("process?id=named")
	b.selected("small-model, step, retrying")
	b.see("Retrying step small-model in", "small-model\n130 tokens\n")
	b.panelHas("agent__request", "130 tokens (104 input, 26 output)")
	b.clickRow("named")
	b.panelHas("small-model", "hello")
}

func testHandledError(t *testing.T, s *site, b *browser) {
	s.submit(t, "agent", "agent")
	details := &journal.Details{Traceback: "TypeError: no order\n    at lookUp (/app/tools.ts:7:5)"}
	record(t, s, "agent", journal.Entry{Kind: journal.KindResult, Path: "tool", Value: registry.JSON(`{"error":"no order"}`), Details: details})

	b.open("process?id=agent")
	b.see("handled an error")
	b.clickRow("tool")
	b.marks("at lookUp (/app/tools.ts:7:5)")
	b.panelHas("Handled error", "Output")
}
