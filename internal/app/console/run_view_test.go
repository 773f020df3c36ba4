//go:build slow

package console_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

func TestTheRunView(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	for _, test := range []struct {
		name string
		run  func(*testing.T, *site, *browser)
	}{
		{"an agent is a tree of bars", testWaterfall},
		{"the line of a failed tool is found", testFailedTool},
		{"a failure is followed into a child", testCauseInChild},
		{"a handler's attempts have their tracebacks", testHandlerTraceback},
		{"a step that has handled an error is marked", testHandledError},
		{"a failure that returns has its earlier traceback", testRepeatedTraceback},
		{"titles, arguments, tracebacks and logs stay text", testHostileDetails},
		{"dropped log lines are noted", testDroppedLog},
		{"so is a log that retention has dropped", testLogRetention},
		{"steps go by their display names", testDisplayNames},
		{"the events of a process are under its details", testRawEvents},
		{"long waits are shortened", testTimeAxis},
		{"a long journal is read to its end, and drawn in part", testLongJournal},
		{"a map counts its items, and lists them in order", testMapItems},
		{"a completed job has handled its failed items", testHandledItems},
		{"a large map is drawn in part", testLargeMap},
		{"progress with a total is a bar", testProgressBar},
		{"children are read as they come into view", testManyChildren},
		{"output is followed by the reader rules", testOutput},
		{"output without line breaks is trimmed too", testOutputWithoutLineBreaks},
		{"large values are downloaded, and never copied", testLargeValues},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.run(t, s, b.in(t))
			b.in(t).fine()
		})
	}
}

// outlined waits until the waterfall has these rows, each with a dot for each level.
func (b *browser) outlined(rows string) {
	b.t.Helper()
	b.await("the rows are "+rows, fmt.Sprintf(`[...document.querySelectorAll('[role=treeitem]')]
		.map((row) => '.'.repeat(row.ariaLevel - 1) + row.querySelector('b').textContent).join(' ') === %q`, rows))
}

// selected waits until the selected row is in view, and its accessible name begins with a text.
func (b *browser) selected(label string) {
	b.t.Helper()
	b.await("the selected row is "+label, fmt.Sprintf(`(() => {
		const tree = document.querySelector('[role=tree]'), row = tree.ariaActiveDescendantElement
		const [outer, inner] = [tree, row].map((e) => e.getBoundingClientRect())
		return row.textContent.startsWith(%q) && inner.top >= outer.top - 1 && inner.bottom <= outer.bottom + 1
	})()`, label))
}

func testWaterfall(t *testing.T, s *site, b *browser) {
	s.runWorker(t, sampleAgent(20*time.Millisecond))
	s.submit(t, "research", "run")
	// The page would get there by itself, but refreshes slowly on a busy machine.
	until := func(what string, is func(registry.ProcessRecord) bool) {
		nodetest.Eventually(t, what, func() error {
			job, err := s.GetProcess(t.Context(), "run")
			if err == nil && !is(job) {
				return errors.New("it has not")
			}
			return err
		})
	}
	until("the agent has asked", func(job registry.ProcessRecord) bool { return job.Runs.Parked != nil && job.Runs.NotBeforeMs > 0 })
	b.open("process?id=run")
	b.see("Waiting for an answer to “Publish the report?” until ")
	b.await("the retried step's text is there once", `document.querySelector('.output .text').innerText.match(/Heat pumps work|yearly output/g).length === 2`)
	b.click("Fold all")
	b.outlined("run .plan .search .write .Publish the report?")
	b.click("Next error")
	b.outlined("run .plan .search .write ..outline ..draft .Publish the report?")
	b.selected("draft, step, completed")
	b.await("the details have the error", `document.querySelector('.row-details').innerText.includes('529 overloaded')`)
	b.await("two attempts and a backoff follow each other", `(() => {
		const bars = [...document.querySelectorAll('[aria-selected=true] i')], [a, b, c] = bars.map((bar) => bar.getBoundingClientRect())
		return bars.map((bar) => bar.className).join() === 'failed,backoff,run' && a.width > 3 && Math.abs(a.right - b.left) < 1 && b.right <= c.left + 1
	})()`)

	b.focus("[role=tree]")
	b.press(kb.ArrowLeft + kb.ArrowLeft + kb.ArrowUp + kb.ArrowRight + kb.ArrowRight)
	b.await("a child is selected", `document.querySelector('[aria-selected=true]').textContent.includes(', child, completed')`)
	b.press(kb.ArrowRight)
	b.hear("treeitem", "rank, step, completed")
	b.picture()
	b.press(kb.Enter)
	b.focused("h1", "search-")

	b.open("process?id=run")
	b.click("Approve")
	until("the agent has finished", func(job registry.ProcessRecord) bool { return job.EndedAtMs > 0 })
	b.open("process?id=run")
	b.see(`"approval": "true"`)
	b.hear("treeitem", "Publish the report?, question, approved")
	b.await("no question is open", `!document.querySelector('.questions')`)
	t.Run("on a dark phone", func(t *testing.T) {
		b := b.in(t)
		b.size(320, 740)
		defer b.size(1280, 900)
		b.dark(true)
		defer b.dark(false)
		b.click("Next error")
		b.await("it fits", `document.documentElement.scrollWidth <= 320`)
		b.picture()
		b.accessible()
	})
}

func testTimeAxis(_ *testing.T, _ *site, b *browser) {
	b.open("")
	b.await("the module is loading", `import('./time_axis.js').then((module) => { window.timeAxis = module.timeAxis }), true`)
	const spans = `[{ kind: 'run', from: 0, to: 1000 }, { kind: %q, from: 1000, to: 86401000 }, { kind: 'run', from: 86401000, to: 86402000 }]`
	b.await("a day's wait leaves room for the steps", fmt.Sprintf(`timeAxis(`+spans+`, true, 7).place(1000) > 0.4`, "wait"))
	b.await("unless the reader wants it to scale", fmt.Sprintf(`timeAxis(`+spans+`, false, 7).place(1000) < 0.001`, "wait"))
	b.await("a slow step is never shortened", fmt.Sprintf(`timeAxis(`+spans+`, true, 7).place(1000) < 0.001`, "run"))
}

func testLongJournal(t *testing.T, s *site, b *browser) {
	const entries = 10_000
	s.submit(t, "long", "long")
	var appends []registry.Operation
	for i := range entries {
		entry := journal.Entry{Kind: journal.KindResult, Path: journal.Path(fmt.Sprintf("turn %d/call %d", i/10, i)), Value: registry.JSON("1"), TookMs: 1}
		if i < 4 || i == entries-1 { // these alone take several pages
			entry.Value = registry.JSON(`"` + strings.Repeat("long ", 120_000) + `"`)
		} else if i == entries-2 {
			entry.Value = registry.JSON(`["` + strings.Repeat("long ", 400) + `",3544790567247868102]`)
		}
		request, err := entry.Request()
		check(t, err)
		appends = append(appends, operation.AppendEvent{ProcessID: "long", Request: request})
		if len(appends) == registry.MaxBatchOperations || len(entry.Value) > 1 {
			s.batch(t, appends)
			appends = nil
		}
	}
	began := time.Now()
	b.open("process?id=long")
	opened := time.Since(began)
	b.see("11,001 rows")
	t.Logf("the page opened after %v, and had all events after %v", opened, time.Since(began))
	b.await("few rows are in the document", `document.querySelectorAll('[role=treeitem]').length < 40`)
	b.focus("[role=tree]")
	b.press(kb.End + kb.ArrowUp)
	b.selected("call 9998, step, completed, 1 ms")
	b.await("the whole value is shown", `document.querySelector('.row-details pre').textContent.includes('3544790567247868102')`)
	b.picture()
	b.focus(".waterfall [data-key=zoom] input")
	b.press(" ")
	b.await("the zoom puts the last step at the right edge", `(() => {
		const { left, width } = document.querySelector('[role=treeitem]:last-child i').style
		return parseFloat(left) + parseFloat(width) > 99.9
	})()`)
	b.do("reload", chromedp.Reload())
	b.selected("call 9998")
	b.see("11,001 rows")

	b.await("the page is timed", `window.timing ??= import('./process.js').then(async (page) => {
		const { update } = await import('./dom.js'), main = document.querySelector('main'), tree = main.querySelector('[role=tree]')
		const data = await page.load(new URLSearchParams(location.search))
		const median = (act) => Array.from({ length: 9 }, (_, i) => {
			const began = performance.now()
			act(i), main.offsetHeight
			return performance.now() - began
		}).sort((a, b) => a - b)[4].toFixed(1)
		window.timed = 'a scroll takes ' + median((i) => { tree.scrollTop = i * 30_000, tree.dispatchEvent(new Event('scroll')) }) +
			' ms, and a refresh ' + median(() => update(main, page.show(data))) + ' ms'
	}), Boolean(window.timed)`)
	timed, err := chromedp.Run(b.ctx, chromedp.Evaluate[string]("timed"))
	check(t, err)
	t.Log(timed)
}

func testRawEvents(t *testing.T, s *site, b *browser) {
	_, err := s.RegisterProcess(t.Context(), registry.ProcessRegistration{
		ID: "build", Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "build"},
		Input:      registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("1")},
		EventTypes: []registry.ProcessEventType{{Name: "build.line", PayloadSchema: registry.JSON("{}")}},
	})
	check(t, err)
	var appends []registry.Operation
	for i := range 60 {
		request := registry.ProcessEventAppendRequest{EventType: "build.line", Payload: fmt.Appendf(nil, `"line %d"`, i)}
		appends = append(appends, operation.AppendEvent{ProcessID: "build", Request: request})
	}
	s.batch(t, appends)
	b.open("process?id=build")
	b.selected("build, process")
	b.await("the details are folded", `!/Disposition|line 59/.test(document.body.innerText)`)
	b.tabTo(".run-details > summary")
	b.press(kb.Enter)
	b.see("Events 11 to 60 of 60", `"line 59"`, "Disposition")
	b.click("Oldest")
	b.see("Events 1 to 50 of 60", `"line 0"`, "Registered")
	b.accessible()
}

func testManyChildren(t *testing.T, s *site, b *browser) {
	s.submit(t, "fan", "fan")
	for i := range 110 { // the page lists only the newest 100
		child := journal.NewJob(fmt.Sprintf("leaf-%03d", i), "leaf", registry.JSON("1"))
		child.Provenance.CausedBy, child.Parent = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "fan"}, new(registry.ParentLink)
		request, err := journal.Spawn(journal.Path(child.ID), &child, "", false).Request()
		check(t, err)
		s.batch(t, []registry.Operation{operation.AppendEvent{ProcessID: "fan", Request: request}, operation.RegisterProcess{Registration: child}})
	}
	s.fail(t, "leaf-000", "wilted", "no water")
	b.open("process?id=fan")
	b.see("wilted: no water")
	b.hear("treeitem", "leaf-001, child, waiting")
}

func testLongNumbers(t *testing.T, s *site, b *browser) {
	const numbers = `{"id":3544790567247868102,"more":[1.0,1e30,-0,0.10000000000000000001],"text":"1.0 \" 2.0\\"}`
	_, err := work.Submit(t.Context(), s, "ledger", registry.JSON(numbers), work.ID("ledger-1"))
	check(t, err)
	b.open("process?id=ledger-1")
	b.see("3544790567247868102", "1e30")
	b.click("Signal")
	b.fill("name", "book")
	b.fill("value", numbers)
	b.fill("reason", "by phone")
	b.click("Send")
	b.hear("treeitem", "book, signal")
	events, err := s.EventsAfter(t.Context(), "ledger-1", 0, registry.PageRequest{})
	check(t, err)
	if !strings.Contains(string(events.Items[0].Payload), numbers) {
		t.Errorf("the signal is %s", events.Items[0].Payload)
	}
	s.fail(t, "ledger-1", "closed", "")
	b.repairBy("copy")
	b.fill("reason", "it is open")
	b.click("Retry job")
	b.focused("h1", "ledger-1-retry-1")
	again, err := s.GetProcess(t.Context(), "ledger-1-retry-1")
	check(t, err)
	if string(again.Input.Metadata) != numbers {
		t.Errorf("the copy has the input %s", again.Input.Metadata)
	}
}
