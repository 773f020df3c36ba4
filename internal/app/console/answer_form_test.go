//go:build slow

package console_test

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp/kb"
)

// holds waits until the control with a name has a value.
func (in *inbox) holds(name, value string) {
	in.t.Helper()
	in.await(name+" holds "+value, fmt.Sprintf(`document.querySelector('[name=%s]').value === %q`, name, value))
}

func testFormDefaults(t *testing.T, in *inbox) {
	in.ask("ask", "defaults-1", asking{Schema: `{"type":"object","required":["reason"],"properties":{
		"notify":{"type":"boolean","default":true},
		"ratio":{"type":"number","default":0.1},
		"flag":{"type":["boolean","null"],"default":true},
		"refund":{"oneOf":[{"const":"a","title":"In full"},{"const":"b","title":"In part"}]},
		"reason":{"type":"string"},
		"mail":{"type":"string","default":"Dear customer,\n\nsorry.\n"}}}`})
	in.openOwn()
	in.cells(".question label > span", "notify,ratio,flag (optional),refund (optional),reason,mail")
	in.cells(".question option", "Yes,No,None,Yes,No,Leave out,In full,In part")
	in.holds("field-5", "Dear customer,\n\nsorry.\n")
	in.typeInto("[name=field-1]", kb.Backspace)
	in.click("Send answer")
	in.see("ratio needs a value.")
	in.press("0.5")
	in.shortcut("Enter") // it does not send a form with several fields
	in.press(kb.Tab + kb.ArrowUp)
	in.click("Send answer")
	in.returns("defaults-1", `{"notify":true,"ratio":0.5,"flag":null,"reason":"","mail":"Dear customer,\n\nsorry.\n"}`)

	// A closed card keeps showing what was sent.
	in.see("Your answer is recorded.")
	in.focus("[name=field-0]")
	in.press(kb.ArrowDown)
	in.cells(".question option:checked", "Yes,None,Leave out")
}

func testFormAndJSON(t *testing.T, in *inbox) {
	in.ask("ask", "switch-1", asking{Schema: `{"type":"object","properties":{"cents":{"type":"integer"}}}`})
	in.openOwn()
	for _, cents := range []string{"90000", "500"} {
		in.typeInto("[name=field-0]", cents)
		in.click("Use JSON")
		in.holds("json", "{\n  \"cents\": "+cents+"\n}")
		in.click("Use form")
	}
	in.click("Use JSON")
	in.typeInto("[name=json]", `{"cents":7,"tip":1}`)
	in.click("Use form")
	in.see("The form cannot show this JSON.")
	in.typeInto("[name=json]", `{"cents":7}`)
	in.click("Use form")
	in.holds("field-0", "7")
	in.click("Send answer")
	in.returns("switch-1", `{"cents":7}`)
}

func testFormatsAndPatterns(t *testing.T, in *inbox) {
	// The pattern of slow backtracks for hours on its default, and that of foreign is Python's.
	in.ask("ask", "formats-1", asking{Schema: `{"type":"object","properties":{
		"day":{"type":"string","format":"date"},
		"at":{"type":"string","format":"date-time"},
		"code":{"type":"string","pattern":"^[A-Z]{3}$"},
		"foreign":{"type":"string","pattern":"x\\Z","default":"x"},
		"slow":{"type":"string","pattern":"^(a+)+\\1$","default":"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa!"}}}`})
	in.openOwn()
	for _, step := range []struct{ field, wrong, problem, right string }{
		{"field-0", "12/31/2026", "day must be a date, such as 2026-03-01.", "2026-12-31"},
		{"field-1", "2026-02-30T10:00:00Z", "at must be a date and time", "2026-02-28T10:00:00+01:00"},
		{"field-2", "eur", "code must match the pattern ^[A-Z]{3}$", "EUR"},
	} {
		in.typeInto("[name="+step.field+"]", step.wrong)
		in.click("Send answer")
		in.see(step.problem)
		in.typeInto("[name="+step.field+"]", step.right)
	}
	in.click("Send answer")
	in.returns("formats-1", `{"day":"2026-12-31","at":"2026-02-28T10:00:00+01:00","code":"EUR","foreign":"x","slow":"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa!"}`)
}

func testAskedAgain(t *testing.T, in *inbox) {
	in.ask("refund", "again-1", 90_000)
	in.openOwn()
	in.click("Use JSON")
	in.typeInto("[name=json]", `"perhaps"`)
	in.click("Send answer")
	in.see("The job has asked again", "Asked again.")
	in.accessible()

	// The prompt of the second round has only a schema.
	in.open("process?id=again-1&row=approve")
	in.cells(".question h3, .question .payload", "Refund order 17?,cents90000")
	in.selected("Refund order 17?, question, waiting")
	in.panelHas(`"cents": 90000`)
	in.click("Approve")
	in.returns("again-1", "true")
}
