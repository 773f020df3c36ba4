package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func refundQuestion(number, cents string) journal.Entry {
	prompt := &journal.Prompt{Title: "Refund\x1b[2J?", Payload: registry.JSON(`{"cents": ` + cents + `}`), Schema: registry.JSON(`{"type":"boolean"}`), Validated: true}
	return journal.Entry{Kind: journal.KindQuestion, Path: "approve", N: 1, Value: registry.JSON(number), Prompt: prompt}
}

func TestJobQuestions_ListsAndShows(t *testing.T) {
	d := newDesk(t)
	d.sees("job questions", "no open questions")
	d.job("small", refundQuestion("41", "500"), result("approve/send", "2000000"))
	d.job("big", refundQuestion("42", "90000"))
	output := d.sees("job questions --kind order",
		`small order 41 1970-01-01 00:33:20.000 UTC Refund [2J? {"cents":500} big order 42 being sent Refund [2J? {"cents":90000}`)
	output += d.sees("job questions big", "question approve", `schema {"type":"boolean"}`, "job answer --number 42 big VALUE")
	if strings.Contains(output, "\x1b") || strings.Contains(d.sees("job questions --limit 1", "small"), "big") {
		t.Errorf("the output is %q", output)
	}
	d.sees("job questions --label team=none --output json", "[]")
	for command, code := range map[string]int{"job questions unknown": 1, "job questions --kind=": 2, "job questions --limit -1": 2, "job answer big 1": 1} {
		if got := d.runWith("", strings.Fields(command)...); got.code != code {
			t.Errorf("%s: %+v", command, got)
		}
	}
	if got := d.runWith("", "job", "answer", "big", "1"); !strings.Contains(got.stderr, "job questions big") {
		t.Errorf("a rejected answer: %+v", got)
	}
	d.must("job", "answer", "big", "true")
	d.sees("job questions big", "no open questions")
	d.sees("job history big", `question 42; Refund [2J?; {"cents":90000}`, "question 42; true; by ")
}

func TestJobHistory_EndsWithTheLatestTraceback(t *testing.T) {
	d := newDesk(t)
	earlier, later := chargeFailed, chargeFailed
	earlier.N, earlier.Details = 1, &journal.Details{Traceback: "old.py"}
	later.Details = &journal.Details{Title: "charge_card", Arguments: "500", Traceback: "shop.py:7\n\x1b[2J  bank.charge()\n"}
	d.job("p", earlier, later)
	output := d.sees("job history p", "order/charge charge_card; attempt 2", "arguments 500", "latest traceback, of order/charge: bank_down: no route shop.py:7 [2J bank.charge()")
	if strings.Contains(output, "old.py") || strings.Contains(output, "\x1b") {
		t.Errorf("the output is %q", output)
	}
}

func TestJobHistory_FindsTheTracebackOfARepeatedFailure(t *testing.T) {
	d := newDesk(t)
	note := func(message string) journal.Entry {
		return journal.Entry{Kind: journal.KindTraceback, Error: &journal.Error{Code: "busy", Message: message}, Details: &journal.Details{Traceback: message + ".py"}}
	}
	d.job("p", note("a"), note("b"))
	lease := d.claim("p", "worker")
	failure := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExecution, Code: "busy", Message: "a"}
	if _, err := d.CompleteProcess(t.Context(), "p", failure, lease.Fence()); err != nil {
		t.Fatal(err)
	}
	d.sees("job history p", "latest traceback, of the handler: busy: a a.py")
}
