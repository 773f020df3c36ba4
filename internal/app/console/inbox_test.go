//go:build slow

package console_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// asking is the input of a job that asks one question, and returns the answer.
type asking struct {
	Title    string
	Payload  string
	Schema   string
	Validate bool
}

func handleAsking(w *work.Worker) {
	work.Handle(w, "refund", func(ctx context.Context, run *work.Run, cents int) (bool, error) {
		prompt := work.Prompt{Title: "Refund order 17?", Payload: map[string]int{"cents": cents}}
		return work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, prompt).Await(ctx)
	})
	work.Handle(w, "ask", func(ctx context.Context, run *work.Run, in asking) (json.RawMessage, error) {
		prompt := work.Prompt{Title: in.Title, Schema: registry.JSON(in.Schema), Validate: in.Validate}
		if in.Payload != "" {
			prompt.Payload = json.RawMessage(in.Payload)
		}
		return work.QuestionWith[json.RawMessage](ctx, run, "which", time.Hour, prompt).Await(ctx)
	})
}

// TestInbox has subtests that do not depend on each other: each filters by a label of its own.
func TestInbox(t *testing.T) {
	t.Parallel()
	s := startSite(t, 1)
	s.runWorker(t, handleAsking)
	b := openBrowser(t, s.front.URL)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *inbox)
	}{
		{"mouse", testApproveByMouse}, // first: it counts all questions
		{"keyboard", testApproveByKeyboard},
		{"cards keep their place", testCardsKeepTheirPlace},
		{"form", testAnswerForm},
		{"defaults", testFormDefaults},
		{"form and JSON", testFormAndJSON},
		{"formats and patterns", testFormatsAndPatterns},
		{"asked again", testAskedAgain},
		{"schemas", testSchemas},
		{"failed answers", testFailedAnswers},
		{"hostile text", testHostileQuestion},
		{"filter and pages", testInboxPages},
	} {
		t.Run(test.name, func(t *testing.T) {
			defer s.front.answers.Clear()
			in := &inbox{b.in(t), s, strings.ReplaceAll(test.name, " ", "-")}
			defer in.fine()
			test.run(t, in)
		})
	}
}

// inbox is the browser of a subtest, and the label of its jobs.
type inbox struct {
	*browser
	site  *site
	label string
}

// ask submits a job, and waits until its question has a deadline.
func (in *inbox) ask(kind, id string, input any) (question registry.OpenQuestion) {
	in.t.Helper()
	_, err := work.Submit(in.t.Context(), in.site, kind, input, work.ID(id), work.Label("test", in.label))
	check(in.t, err)
	nodetest.Eventually(in.t, id+" has asked", func() error {
		page, err := in.site.ListQuestions(in.t.Context(), registry.QuestionFilter{ProcessID: id}, registry.PageRequest{})
		if err != nil || len(page.Items) == 0 || page.Items[0].DeadlineMs == 0 {
			return fmt.Errorf("it has %v, %v", page.Items, err)
		}
		question = page.Items[0]
		return nil
	})
	return question
}

func (in *inbox) openOwn() {
	in.t.Helper()
	in.open("inbox?label=test%3D" + in.label)
}

// returns waits until a job has returned this JSON.
func (in *inbox) returns(id, want string) {
	in.t.Helper()
	nodetest.Eventually(in.t, id+" returns "+want, func() error {
		job, err := in.site.GetProcess(in.t.Context(), id)
		if err == nil && (job.Status.AwaitOutput == nil || string(job.Status.AwaitOutput.Value) != want) {
			return fmt.Errorf("its output is %+v", job.Status.AwaitOutput)
		}
		return err
	})
}

// refresh does not wait for the page's timer.
func (b *browser) refresh() {
	b.t.Helper()
	b.do("refresh", chromedp.Evaluate[chromedp.Void](`window.refreshed = false
		void import('./app.js').then((app) => app.refresh()).then(() => { window.refreshed = true })`))
	b.await("the page is refreshed", "window.refreshed")
}

// point is a position in the window.
type point struct{ X, Y float64 }

// centerOf returns where the button with this label is.
func (b *browser) centerOf(label string) point {
	b.t.Helper()
	return evaluate[point](b, fmt.Sprintf(`(() => {
		const { x, y, width, height } = [...document.querySelectorAll('button')].find((button) => button.ariaLabel === %q).getBoundingClientRect()
		return { X: x + width / 2, Y: y + height / 2 }
	})()`, label))
}

// clickAt clicks with the mouse. count is 2 for the second click of a double click.
func (b *browser) clickAt(at point, count int64) {
	b.t.Helper()
	for _, event := range []input.DispatchMouseEventParams{{Type: "mousePressed"}, {Type: "mouseReleased"}} {
		event.X, event.Y = at.X, at.Y
		event.Button, event.ClickCount = "left", count
		_, err := chromedp.Call(b.ctx, input.DispatchMouseEvent, event)
		check(b.t, err)
	}
}

// typeInto replaces the text of a control.
func (b *browser) typeInto(selector, text string) {
	b.t.Helper()
	b.focus(selector)
	b.do("select the text", chromedp.Evaluate[chromedp.Void]("void document.activeElement.select()"))
	b.press(text)
}

func testApproveByMouse(t *testing.T, in *inbox) {
	in.open("inbox")
	in.see("No open questions")
	in.ask("refund", "small", 500)
	in.ask("refund", "large", 90_000)
	in.open("")
	in.click("2 questions are waiting for a person")
	in.see("2 open questions", "Refund order 17?", "Expires in 2 days 23 h")
	in.await("the amounts are shown", `[...document.querySelectorAll('.payload')].map((payload) => payload.textContent).join() === 'cents500,cents90000'`)
	in.picture()
	in.clickAt(in.centerOf("Approve: Refund order 17?, small"), 1)
	in.returns("small", "true")
	in.clickAt(in.centerOf("Reject: Refund order 17?, large"), 1)
	in.returns("large", "false")
	in.see("Approved", "Rejected", "No open questions")
	in.click("Clear closed")
	in.await("the cards are gone", `!document.querySelector('.question')`)
}

func testApproveByKeyboard(t *testing.T, in *inbox) {
	in.ask("refund", "key-1", 500)
	in.ask("refund", "key-2", 90_000)
	in.open("nodes")
	in.shortcut("i")
	in.focused("h1", "Inbox")
	in.shortcut("j")
	in.focused("a", "key-1")
	in.press(kb.Tab + kb.Enter)
	in.returns("key-1", "true")
	in.see("1 open question")
	// The focus stays on the answered card, where Enter does nothing.
	in.focused(".closed button", "Approve")
	in.press(kb.Enter)
	in.shortcut("j")
	in.focused("a", "key-2")
	in.press(kb.Tab + kb.Tab + kb.Enter)
	in.returns("key-2", "false")
}

func testCardsKeepTheirPlace(t *testing.T, in *inbox) {
	first := in.ask("refund", "place-1", 500)
	in.ask("refund", "place-2", 90_000)
	in.openOwn()
	approveFirst, approveSecond := in.centerOf("Approve: Refund order 17?, place-1"), in.centerOf("Approve: Refund order 17?, place-2")

	check(t, work.Answer(t.Context(), in.site, "place-1", first.Number, false))
	in.ask("refund", "place-3", 700)
	in.refresh()
	in.see("No longer open", "place-3")
	if now := in.centerOf("Approve: Refund order 17?, place-2"); now != approveSecond {
		t.Errorf("a button has moved from %v to %v", approveSecond, now)
	}
	in.clickAt(approveFirst, 1)
	in.clickAt(approveSecond, 2)
	in.clickAt(in.centerOf("Reject: Refund order 17?, place-2"), 1)
	in.returns("place-1", "false")
	in.returns("place-2", "false")
	in.see("Rejected")

	// Clearing the closed cards moves another under the pointer, just before a click.
	in.do("move a card and click", chromedp.Evaluate[chromedp.Void](`void import('./app.js').then(async (app) => {
		const stopped = performance.now()
		performance.now = () => stopped
		const button = (label) => [...document.querySelectorAll('button')].find((button) => button.ariaLabel === label)
		document.querySelector('.questions .heading button').click()
		while (document.querySelector('.closed')) await app.refresh()
		button('Approve: Refund order 17?, place-3').dispatchEvent(new MouseEvent('click', { detail: 1 }))
		button('Reject: Refund order 17?, place-3').click()
	})`))
	in.returns("place-3", "false")
	in.accessible()
}

// pydanticReview is the schema of a model with an enum, a bounded integer, a boolean and optional fields.
const pydanticReview = `{"$defs":{"Method":{"enum":["card","voucher"],"title":"Method","type":"string"}},"properties":{
	"pay_by":{"$ref":"#/$defs/Method"},
	"cents":{"description":"At most the price.","exclusiveMinimum":0,"title":"Cents","type":"integer"},
	"notify":{"default":true,"title":"Notify","type":"boolean"},
	"note":{"anyOf":[{"type":"string"},{"type":"null"}],"default":null,"title":"Note"},
	"fee":{"anyOf":[{"type":"number"},{"type":"null"}],"default":null,"title":"Fee"}},"required":["pay_by","cents"],"title":"Review","type":"object"}`

func testAnswerForm(t *testing.T, in *inbox) {
	in.ask("ask", "form-1", asking{Title: "How much?", Schema: pydanticReview})
	in.openOwn()
	in.see("At most the price.", "Note (optional)")
	in.click("Send answer")
	in.see("pay_by needs a value.")
	in.focused("select", "voucher")
	in.press(kb.ArrowDown + kb.ArrowDown + kb.Tab + "0")
	in.click("Send answer")
	in.see("Cents must be more than 0.")
	in.typeInto("[name=field-1]", "18446744073709551615")
	in.typeInto("[name=field-3]", "by ph")

	// Neither a refresh nor a look at the job loses what was typed.
	in.refresh()
	in.press("one")
	in.click("form-1")
	in.focused("h1", "form-1")
	in.click("Use JSON")
	in.await("the JSON has the draft", `document.querySelector('[name=json]').value.includes('"note": "by phone"')`)
	in.click("Use form")
	in.click("Send answer")
	in.returns("form-1", `{"pay_by":"voucher","cents":18446744073709551615,"notify":true,"note":"by phone","fee":null}`)

	in.ask("ask", "form-2", asking{Schema: pydanticReview})
	in.ask("ask", "form-3", asking{Schema: `{"type":"array"}`})
	in.openOwn()
	in.accessible()
}

func testSchemas(t *testing.T, in *inbox) {
	in.openOwn()
	in.do("load the module", chromedp.Evaluate[chromedp.Void](`void import('./answer_schema.js').then((module) => { window.schemas = module })`))
	in.await("the module is loaded", "Boolean(window.schemas)")
	// Each form is given as its shape, and the answer if "1" is in every field.
	for schema, want := range map[string]string{
		`{"type":"boolean"}`:                                                                  "decision false",
		`{"anyOf":[{"type":"boolean"},{"type":"null"}]}`:                                      "decision false",
		`{"type":["integer","null"]}`:                                                         "value 1",
		`{"type":"string","enum":["a","b"]}`:                                                  `value "b"`,
		`{"anyOf":[{"type":"string","const":"a"},{"type":"number","const":2}]}`:               "value 2",
		`{"allOf":[{"$ref":"#/definitions/A"}],"definitions":{"A":{"type":"string"}}}`:        `value "1"`,
		`{"anyOf":[{"type":"object","properties":{"a":{"type":"number"}}},{"type":"null"}]}`:  `object {"a":1}`,
		`{"type":"object","properties":{"__proto__":{"type":"string"}}}`:                      `object {"__proto__":"1"}`,
		`{"type":"object","properties":{"a":{"type":"string"}},"additionalProperties":false}`: `object {"a":"1"}`,
		`{"type":"object","properties":{"a":{"type":"string"}},"additionalProperties":true}`:  "",
		`{"type":"object","properties":{"a":{"type":"string"}},"required":["b"]}`:             "",
		`{"type":"object","properties":{"a":{"type":"array"}}}`:                               "",
		`{"anyOf":[{"type":"number"},{"type":"string"}]}`:                                     `value "1"`,
		`{"anyOf":[{"type":"string"},{"type":"number"}]}`:                                     "",
		`{"anyOf":[{"$ref":"#"},{"$ref":"#"},{"$ref":"#"},{"$ref":"#"},{"$ref":"#"}]}`:        "",
		`{"$ref":"#/nowhere"}`:                      "",
		`{"enum":5,"anyOf":5}`:                      "",
		`{"type":"object","properties":{"a":null}}`: "",
		`true`: "",
	} {
		got := evaluate[string](in.browser, fmt.Sprintf(`((form) => form ? form.shape + ' ' + JSON.stringify(schemas.answerOf(form, form.fields.map(() => '1'))) : '')(schemas.formOf(JSON.parse(%q)))`, schema))
		if got != want {
			t.Errorf("%s gives %q, want %q", schema, got, want)
		}
	}
}

func testFailedAnswers(t *testing.T, in *inbox) {
	// The form leaves a pattern with a group to the cluster.
	in.ask("ask", "code-1", asking{Schema: `{"type":"string","pattern":"^([A-Z]+)$"}`, Validate: true})
	in.openOwn()
	in.typeInto("[name=field-0]", "lower"+kb.Enter)
	in.see("The answer does not match the schema:")
	in.typeInto("[name=field-0]", "UPPER")

	in.site.front.reject("AnswerJob", http.StatusForbidden, "PermissionDenied")
	in.press(kb.Enter)
	in.see("Your token may not answer this question.", "one of its approvers")

	// The answer arrives, and its response is lost.
	in.site.loseResponse("AnswerJob")
	in.holdList()
	in.press(kb.Enter)
	in.see("It is safe to send it again.")
	in.returns("code-1", `"UPPER"`)
	in.press(kb.Enter)
	in.see("Your answer is recorded.")

	// Another person is faster.
	in.site.front.answers.Clear()
	late := in.ask("refund", "late-1", 500)
	in.openOwn()
	in.holdList()
	check(t, work.Answer(t.Context(), in.site, "late-1", late.Number, false))
	in.click("Approve")
	in.see("This answer was not recorded", "No longer open")
	in.returns("late-1", "false")
}

// holdList keeps the page from learning that a question has been closed.
func (in *inbox) holdList() {
	in.site.front.reject("ListQuestions", http.StatusServiceUnavailable, "Overloaded")
	in.refresh() // discards a response that is on its way
}

// reject responds to all calls of a method with an error.
func (f *front) reject(method string, status int, code string) {
	f.answers.Store(method, answer(func(string) (int, any) { return status, map[string]string{"code": code, "message": "rejected"} }))
}

func testHostileQuestion(t *testing.T, in *inbox) {
	const markup = `<img src=x onerror=alert(1)>`
	in.ask("ask", "hostile-1", asking{
		Title:   markup + "\u202e",
		Payload: `{"to\u200b":"pay-\u202egpj.exe","id":3544790567247868102,"rate":0.10000000000000000001,"text":"500","none":null,"list":[{"a":[["` + markup + `\u202e"]]}]}`,
		Schema:  `{"type":"object","properties":{"a":{"title":"<b>\u202e","description":"` + markup + `","enum":["<i>\u200b"]},"b":{"type":"string","format":"\u202e","default":"\u202e"}}}`,
	})
	in.ask("ask", "hostile-2", asking{Title: strings.Repeat("w", 1000), Payload: `{"text":"` + strings.Repeat("x", 200_000) + `END"}`, Schema: "{}"})
	in.size(320, 740)
	defer in.size(1280, 900)
	in.openOwn()
	in.see(markup+"⟨U+202E⟩", "to⟨U+200B⟩", "pay-⟨U+202E⟩gpj.exe", "3544790567247868102", "0.10000000000000000001", `"500"`, "<b>⟨U+202E⟩", "xEND", "Scroll to read all of it.")
	in.await("nothing became HTML", `!document.querySelector('main img, main i')`)
	in.await("no character hides", `!/[\u202e\u200b]/.test(document.body.outerHTML)`)
	in.await("the page is as wide as the screen", `document.documentElement.scrollWidth <= 320`)
	in.picture()
	in.accessible()
}

func testInboxPages(t *testing.T, in *inbox) {
	for i := range 26 {
		in.ask("refund", fmt.Sprint("page-", i), i)
	}
	in.ask("ask", "page-other", asking{Schema: "{}"})
	in.open("inbox")
	in.typeInto("[name=kind]", "refund"+kb.Tab)
	in.refresh()
	in.typeInto("[name=label]", "test="+in.label+kb.Enter)
	in.await("the filter is in the URL", `location.search === '?kind=refund&label=test%3Dfilter-and-pages' && !document.querySelector('main[aria-busy]')`)
	in.click("Next 25")
	in.await("the rest is shown", `[...document.querySelectorAll('.question .hint a')].map((link) => link.text).join() === 'page-25'`)
}

// testOpenQuestions has a question of 0.7.0's work.Ask, which is stored differently and has no prompt.
func testOpenQuestions(t *testing.T, s *site, b *browser) {
	s.submit(t, "publish", "publish-1")
	claim, untilMs := s.next(t, "publish"), uint64(time.Now().Add(24*time.Hour+time.Minute).UnixMilli())
	record(t, s, "publish-1",
		journal.Entry{Kind: journal.KindCounted, Name: rules.QuestionStep + "which", N: 1, Value: registry.JSON("7")},
		journal.Entry{Kind: journal.KindCounted, Name: rules.AskedStep + "7", N: 1, Value: registry.JSON(fmt.Sprint(untilMs))})
	check(t, s.Park(t.Context(), completion(claim), registry.Parking{Until: registry.Moment{AtMs: untilMs}, Questions: []string{"which"}}))
	b.open("process?id=publish-1")
	b.await("the deadline has a date and a zone", `/Expires in (1 day|23 h 59 min)\s+\w+ \d+, \d{4}, [\d:]{8} UTC/.test(document.querySelector('.questions').innerText)`)
	b.await("so has the summary", `/waiting for an answer to which until \w+ \d+, \d{4}, [\d:]{8} UTC/i.test(document.querySelector('.lead').innerText)`)
	b.hear("treeitem", "which, question, waiting")
	b.typeInto("[name=json]", "seven")
	b.click("Send answer")
	b.see("not valid JSON")
	b.typeInto("[name=json]", "18446744073709551615")
	b.click("Send answer")
	b.hear("treeitem", "which, question, completed")
	events, err := jobs.ReadEvents(t.Context(), s, "publish-1", 0)
	check(t, err)
	if answer := journal.Parse(&events[len(events)-1]).Answer(); string(answer) != "18446744073709551615" {
		t.Errorf("the stored answer is %s", answer)
	}
}
