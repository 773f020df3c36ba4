package jobapi_test

import (
	"strings"
	"testing"
)

const validated = `{"path": "approve", "question": true, "prompt": {"title": "Refund?", "payload": {"cents": 500}, "schema": {"type": "boolean"}, "validated": true}}`

func TestPrompt_IsListedValidatedAndReplayed(t *testing.T) {
	a := start(t, 3, nil)
	a.submit("j", `, "labels": {"team": "billing"}`)
	x := a.poll()
	x.advance(`"records": [%s]`, validated)
	x.finish(`"release": true`)
	a.poll().has(`{"journal": [{"path": "approve", "payload": {"cents": 500}}]}`)

	a.call("ListQuestions", `{"filter": {"labels": {"team": "billing"}}}`).
		has(`{"questions": [{"process_id": "j", "labels": {"team": "billing"}, "name": "approve", "title": "Refund?", "payload": {"cents": 500}, "validated": true}]}`)
	a.call("AnswerJob", `{"job_id": "j", "value": "yes"}`).has(`{"code": "PayloadRejected"}`)
	a.twice("AnswerJob", `{"job_id": "j", "value": true, "request_id": "click"}`).has(`{"code": null}`)
	a.call("ListQuestions", `{}`).has(`{"questions": []}`)
	a.call("RecentEvents", `{"process_id": "j", "limit": 1}`).has(`{"events": [{"by": {"unverified": true}}]}`)
}

func TestPrompt_ALaterRoundTakesTheCurrentSchema(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [%s]`, validated)
	x.advance(`"records": [{"path": "approve/send", "sent_within_ms": 3600000}]`)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`).has(`{"code": null}`)
	offer := x.advance(`"waits": [{"path": "approve"}]`).at("offers", 0, "offer_id")
	x.advance(`"waits": [{"path": "approve", "offer_id": %s, "rejection": "not a number",
		"prompt": {"title": "Another", "payload": 1, "schema": {"type": "number"}, "validated": true}}]`, offer)

	a.call("ListQuestions", `{}`).has(`{"questions": [{"title": "Refund?", "payload": {"cents": 500}, "schema": {"type": "number"}}]}`)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`).has(`{"code": "PayloadRejected"}`)
	a.call("AnswerJob", `{"job_id": "j", "value": 300}`).has(`{"code": null}`)
}

func TestPrompt_AnInvalidOneCostsNoStepItsResult(t *testing.T) {
	a := start(t, 1, nil)
	for id, prompt := range map[string]string{
		"long":      `{"title": "` + strings.Repeat("t", 2000) + `"}`,
		"no schema": `{"validated": true}`,
		"reference": `{"validated": true, "schema": {"$ref": "other.json"}}`,
	} {
		a.submit(id, "")
		a.poll().advance(`"records": [{"path": "approve", "question": true, "prompt": %s}, {"path": "charge", "result": 1}]`, prompt)
		a.get(id).has(`{"state": "failed", "error": {"code": "invalid_step"}}`)
		a.call("EventsAfter", `{"process_id": %q}`, id).at("events", 0).has(`{"payload": {"name": "charge"}}`)
	}
}

func TestDetails_NeverCostAResult(t *testing.T) {
	a := start(t, 1, nil)
	a.submit("j", "")
	x := a.poll()
	x.advance(`"records": [{"path": "tool", "failure": {"failure": {"final": true, "traceback": "tools.py:7"}}, "title": "look_up", "arguments": %q}]`, strings.Repeat("a", 5000))
	x.advance(`"records": [{"path": "full", "result": %q, "arguments": %q}]`, strings.Repeat("r", 1<<20-100), strings.Repeat("a", 500))
	x.finish(`"failure": {"final": true, "message": "gave up", "traceback": "agent.py:9"}`)

	events := a.call("EventsAfter", `{"process_id": "j", "page": {"size": 1}}`).at("events")
	events.has(`[{"payload": {"details": {"title": "look_up", "traceback": "tools.py:7", "arguments": "%s …"}}}]`, strings.Repeat("a", 1020))
	a.call("EventsAfter", `{"process_id": "j", "after_sequence": 1}`).at("events", 0).has(`{"large": null, "payload": {"name": "full", "details": null}}`)
	a.call("EventsAfter", `{"process_id": "j", "after_sequence": 2}`).at("events", 0).
		has(`{"payload": {"kind": "traceback", "error": {"message": "gave up"}, "details": {"traceback": "agent.py:9"}}}`)
}
