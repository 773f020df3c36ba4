package node_test

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestQuestions_FollowTheCredentials(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	session, invoices := s.as(t, registry.RoleSession), s.as(t, registry.RoleApp, "invoice")
	const question = `{"name":"work.question approve","kind":"question","value":7,"prompt":{"schema":{"const":"secret"},"validated":true,"approvers":["session/certificate/issuer/session"]}}`
	wantCode(t, "asking", appendToOrder(ctx, s.app, work.EventStep, "work.question:1:approve", question), 0)

	all, one := registry.QuestionFilter{}, registry.QuestionFilter{ProcessID: "order"}
	if page := must(invoices.ListQuestions(ctx, all, registry.PageRequest{})); len(page.Items) > 0 {
		t.Errorf("a token for another kind sees %+v", page.Items)
	}
	if page := must(session.ListQuestions(ctx, one, registry.PageRequest{})); len(page.Items) != 1 {
		t.Errorf("a session sees %+v of its job", page.Items)
	}
	for _, filter := range []registry.QuestionFilter{all, {ProcessID: "invoice"}} {
		_, err := session.ListQuestions(ctx, filter, registry.PageRequest{})
		wantCode(t, "a session lists other jobs", err, registry.CodePermissionDenied)
	}

	const wrong = `{"name":"work.answer","value":{"answer":"guess","once":1}}`
	wantCode(t, "another kind answers", appendToOrder(ctx, invoices, work.EventSignal, "work.answer:7", wrong), registry.CodePermissionDenied)
	wantCode(t, "another spelling", appendToOrder(ctx, s.app, work.EventSignal, "work.answer:007", wrong), registry.CodePayloadRejected)
	wantCode(t, "canceling", work.Cancel(ctx, s.app, "order", "too late"), 0)
	wantCode(t, "a finished job, which may be continued", appendToOrder(ctx, session, work.EventSignal, "work.answer:7", wrong), registry.CodePayloadRejected)

	const forged = `{"name":"work.answer","value":{"answer":"secret","once":1},"by":{"name":"admin"}}`
	wantCode(t, "a valid answer", appendToOrder(registry.WithAuthor(ctx, "admin"), session, work.EventSignal, "work.answer:7", forged), 0)
	by := must(s.app.RecentEvents(ctx, "order", 1, registry.PageRequest{})).Items[0].By
	if by == nil || by.Unverified || !strings.HasPrefix(by.Name, "session/") || !strings.Contains(by.Name, "issuer") {
		t.Errorf("the answer is by %+v", by)
	}
}
