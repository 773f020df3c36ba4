package jobapi_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

const forFinance = `{"path": "q", "question": true, "prompt": {"approvers": ["token/finance"]}}`

func TestApprovers_LastUntilARoundNamesOthers(t *testing.T) {
	a, operator, _ := startWithTLS(t)
	token := func(name string, role registry.Role) string {
		secret, _, err := operator.CreateToken(t.Context(), registry.TokenRequest{Name: name, Role: role, Kinds: []string{"flow"}, TTLMs: 3_600_000})
		check(t, err)
		return secret
	}
	worker, finance := token("worker", registry.RoleApp), token("finance", registry.RoleApprover)
	answer := func(value string) {
		const request = `{"job_id": "j", "value": %s, "request_id": %[1]q}`
		a.call("AnswerJob", request, value).has(`{"code": "PermissionDenied", "field": "approvers"}`)
		a.token = finance
		a.call("ListQuestions", `{}`).has(`{"questions": [{"approvers": ["token/finance"]}]}`)
		a.twice("AnswerJob", request, value).has(`{"code": null}`)
		a.token = worker
	}
	a.token = worker
	a.call("SubmitJobs", `{"jobs": [{"kind": "flow", "id": "j"}]}`)
	x := a.nextRun()
	x.write(forFinance)
	x.write(`{"path": "q/send", "sent_within_ms": 600000}`)
	answer("7")
	offer := x.advance(`"waits": [{"path": "q"}]`).at("offers", 0, "offer_id")
	x.advance(`"waits": [{"path": "q", "offer_id": %s, "rejection": "no boolean", "prompt": {}}]`, offer)
	x.write(`{"path": "q/send 2", "sent_within_ms": 600000}`)
	answer("8")
	offer = x.advance(`"waits": [{"path": "q"}]`).at("offers", 0, "offer_id")
	x.advance(`"waits": [{"path": "q", "offer_id": %s, "rejection": "no boolean", "prompt": {"approvers": ["token/worker"]}}]`, offer)
	x.write(`{"path": "q/send 3", "sent_within_ms": 600000}`)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`).has(`{"code": null}`)
	x.takeAll(x.advance(`"waits": [{"path": "q"}]`)).has(`{"recorded": [{"value": true}]}`)
}

func TestApprovers_NeedTLS(t *testing.T) {
	a := start(t, 1, nil)
	for advice, question := range map[string]string{"enable TLS": forFinance, "full name": strings.Replace(forFinance, "token/", "", 1)} {
		a.submit(advice, "")
		a.poll().advance(`"records": [%s, {"path": "charge", "result": 1}]`, question)
		job := a.get(advice).has(`{"state": "failed", "error": {"code": "invalid_step"}}`)
		if !strings.Contains(job.at("error", "message").String(), advice) {
			t.Errorf("the job is %s", job)
		}
		a.call("EventsAfter", `{"process_id": %q}`, advice).at("events", 0).has(`{"payload": {"name": "charge"}}`)
	}
}

func TestAnswerJob_ALateAnswerGoesToNoOtherQuestion(t *testing.T) {
	a, x := beginWorkflow(t)
	x.write(`{"path": "open", "question": true}, {"path": "late", "question": true}`)
	x.write(`{"path": "late/send", "sent_within_ms": 0}`)
	a.call("AnswerJob", `{"job_id": "j", "name": "late", "value": true}`).has(`{"code": "ReplayConflict"}`)
	a.call("AnswerJob", `{"job_id": "j", "value": true}`).has(`{"code": "InvalidArgument"}`)
	a.get("j").has(`{"questions": [{"name": "open"}]}`)
}
