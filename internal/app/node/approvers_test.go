package node_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
)

func answerRequest(number uint64) registry.ProcessEventAppendRequest {
	return must(journal.Closing(number, registry.JSON("true"), 1).Request())
}

func roundRequest(path journal.Path, n, number uint64, approvers ...string) registry.ProcessEventAppendRequest {
	round := journal.Entry{Kind: journal.KindQuestion, Path: path, N: n, Value: fmt.Append(nil, number), Prompt: &journal.Prompt{Approvers: approvers}}
	return must(round.Request())
}

// Covers G24.
func TestApprovers_OnEveryPath(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	const denied = registry.CodePermissionDenied
	lease := must(s.app.ClaimNext(ctx, registry.ClaimNextRequest{Owner: client.LocalOwner("test"), Kinds: []string{"order"}, TTLMs: 600_000, Limit: 1}))[0].Lease
	fence := lease.Fence()
	appendAs := func(c *client.Client, request registry.ProcessEventAppendRequest, fence *registry.Fence) error {
		_, err := c.AppendEvent(ctx, "order", request, fence)
		return err
	}
	inBatch := func(requests ...registry.ProcessEventAppendRequest) error {
		var operations []registry.Operation
		for _, request := range requests {
			operations = append(operations, operation.AppendEvent{ProcessID: "order", Request: request, Fence: fence})
		}
		_, err := s.app.Batch(ctx, operations)
		return journal.Unbatched(err)
	}
	session := func(name string) *client.Client {
		secret, _, err := s.app.CreateToken(ctx, registry.TokenRequest{Name: name, Role: registry.RoleSession, Scope: &registry.SessionScope{SessionID: "page"}, TTLMs: 600_000})
		return s.dial(t, 0, client.WithTLS(client.TLSFiles{CA: s.file("ca")}), client.WithToken(must(secret, err)))
	}
	first := roundRequest("approve", 1, 7, "token/approver", "session/certificate/worker/ann", "session/certificate/worker/admin/bob")
	answer, respelled := answerRequest(7), answerRequest(7)
	respelled.Replay.Key = "work.answer:07"

	wantCode(t, "a name without its source", inBatch(roundRequest("approve", 1, 7, "ann")), registry.CodeInvalidArgument)
	wantCode(t, "an answer with its question", inBatch(first, answer), denied)
	wantCode(t, "asking", inBatch(first), 0)

	for who, c := range map[string]*client.Client{
		"the worker": s.app, "an operator": s.as(t, registry.RoleOperator), "a submitter": s.as(t, registry.RoleSubmitter),
		"another approver": s.as(t, registry.RoleApprover, "order"), "a session with an approver's name": session("token/approver"),
		"a session that spells another creator": session("admin/bob"),
	} {
		wantCode(t, who, work.Answer(registry.WithAuthor(ctx, "token/approver"), c, "order", 7, true), denied)
	}
	wantCode(t, "a batch", inBatch(answer), denied)
	appended := must(s.app.AppendEvents(ctx, []registry.EventAppend{{ProcessID: "order", EventType: answer.EventType, Payload: answer.Payload, ReplayKey: answer.Replay.Key, Fence: *fence}}))
	if refusal := appended[0].Refusal; refusal == nil || !strings.Contains(refusal.Message, "answer as token/approver or ") {
		t.Errorf("AppendEvents: %+v", appended)
	}
	wantCode(t, "an expiry without the lease", appendAs(s.app, must(journal.Closing(7, nil, 7).Request()), nil), denied)
	wantCode(t, "an outcome without the lease", appendToOrder(ctx, s.app, work.EventStep, "work.outcome:approve", `{"kind":"answered","question":1}`), denied)
	// SignalOrRegister and the outbox send such signals too, whose key the caller cannot choose.
	wantCode(t, "a signal that looks like an answer", appendToOrder(ctx, s.app, work.EventSignal, "", string(answer.Payload)), 0)

	wantCode(t, "the approver", work.Answer(ctx, s.as(t, registry.RoleApprover), "order", 7, false), 0)
	wantCode(t, "replacing the answer", inBatch(respelled), denied)
	wantCode(t, "repeating the question", inBatch(first), 0)

	ann := session("ann")
	wantCode(t, "a round that names none", inBatch(roundRequest("approve", 2, 8)), 0)
	wantCode(t, "the worker in that round", work.Answer(ctx, s.app, "order", 8, true), denied)
	wantCode(t, "a session that is named", work.Answer(ctx, ann, "order", 8, true), 0)

	wantCode(t, "other approvers, and then none", inBatch(roundRequest("approve", 3, 13, "certificate/worker"), roundRequest("approve", 4, 14)), 0)
	for _, number := range []uint64{13, 14} {
		wantCode(t, "a former approver", work.Answer(ctx, ann, "order", number, true), denied)
		wantCode(t, "the new approver", work.Answer(ctx, s.app, "order", number, true), 0)
	}

	wantCode(t, "a question without approvers", inBatch(roundRequest("other", 1, 9), answerRequest(9)), 0)
}

// Covers G24.
func TestSessionToken_AnswersNoQuestionWithoutApprovers(t *testing.T) {
	for _, format := range []uint32{7, 8} {
		t.Run(fmt.Sprint("format ", format), func(t *testing.T) {
			s, ctx := startTeams(t, func(config *node.Config) { config.HoldFormat = format }), t.Context()
			lease := must(s.app.ClaimNext(ctx, registry.ClaimNextRequest{Owner: client.LocalOwner("test"), Kinds: []string{"order"}, TTLMs: 600_000, Limit: 1}))[0].Lease
			customer := s.as(t, registry.RoleSession)
			const denied = registry.CodePermissionDenied

			_, err := customer.AppendEvent(ctx, "order", answerRequest(7), nil)
			wantCode(t, "an answer before its question", err, denied)
			must(s.app.AppendEvent(ctx, "order", roundRequest("approve", 1, 7), lease.Fence()))
			err = work.Answer(ctx, customer, "order", 7, true)
			if registry.CodeOf(err) != denied || !strings.Contains(err.Error(), "add session/") {
				t.Errorf("an answer to the open question: %v", err)
			}
			wantCode(t, "a signal", work.Signal(ctx, customer, "order", "note", "hello"), 0)
			wantCode(t, "the server's answer", work.Answer(ctx, s.as(t, registry.RoleSubmitter), "order", 7, false), 0)
		})
	}
}

func TestApprover_OnlyAnswersOpenQuestionsOfItsKinds(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	approver, stranger := s.as(t, registry.RoleApprover), s.as(t, registry.RoleApprover, "invoice")
	must(s.app.AppendEvent(ctx, "order", roundRequest("approve", 1, 7), nil))
	for what, request := range map[string]registry.ProcessEventAppendRequest{
		"a signal":         must((&journal.Entry{Kind: journal.KindSignal, Name: "paid"}).Request()),
		"a cancel request": registry.CancelRequest("order", nil),
		"an expiry":        must(journal.Closing(7, nil, 7).Request()),
		"a question":       roundRequest("other", 1, 8),
		"a completion":     {EventType: registry.EventCompleted, Payload: answerRequest(7).Payload, Replay: answerRequest(7).Replay},
	} {
		_, err := approver.AppendEvent(ctx, "order", request, nil)
		wantCode(t, what, err, registry.CodePermissionDenied)
	}
	if page := must(stranger.ListQuestions(ctx, registry.QuestionFilter{}, registry.PageRequest{})); len(page.Items) > 0 {
		t.Errorf("an approver of another kind sees %+v", page.Items)
	}
	wantCode(t, "another kind", work.Answer(ctx, stranger, "order", 7, true), registry.CodePermissionDenied)
	wantCode(t, "an unknown job", work.Answer(ctx, approver, "unknown", 7, true), registry.CodeNotFound)
	wantCode(t, "an answer", work.Answer(ctx, approver, "order", 7, true), 0)
	for _, number := range []uint64{7, 8} {
		if err := work.Answer(ctx, approver, "order", number, true); !errors.Is(err, work.ErrQuestionClosed) {
			t.Errorf("question %d: %v", number, err)
		}
	}
}

func TestApprovers_OfAGoWorker(t *testing.T) {
	s := startTeams(t)
	ctx, stop := context.WithTimeout(t.Context(), nodetest.Patience)
	approver, w := s.as(t, registry.RoleApprover), work.NewWorker(s.as(t, registry.RoleApp, "order"))
	answers := []any{"perhaps", true}
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (bool, error) {
		prompt := work.Prompt{Approvers: []string{"token/approver"}}
		if _, err := work.QuestionWith[bool](ctx, run, "expire", 0, prompt).Await(ctx); !errors.Is(err, work.ErrNoAnswer) {
			return false, err
		}
		prompt.Send = func(ctx context.Context, number uint64) error {
			wantCode(t, "an app", work.Answer(ctx, s.app, "order", number, false), registry.CodePermissionDenied)
			answer := answers[0]
			answers = answers[1:]
			return work.Answer(ctx, approver, "order", number, answer)
		}
		return work.QuestionWith[bool](ctx, run, "approve", time.Hour, prompt).Await(ctx)
	})
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	if approved, err := work.Await[bool](ctx, s.app, "order"); !approved {
		t.Errorf("the job was not approved: %v", err)
	}
	stop()
	<-stopped
}

func TestKindToken_MustCoverTheFailureHandler(t *testing.T) {
	s, ctx := startTeams(t), t.Context()
	shop := s.as(t, registry.RoleApp, "shop.*")
	for handler, want := range map[string]registry.Code{"shop.failed": 0, "invoice": registry.CodePermissionDenied} {
		job := journal.NewJob("with-"+handler, "shop.order", registry.JSON("null"))
		job.OnFailure = handler
		_, err := shop.RegisterProcess(ctx, job)
		wantCode(t, "a job with "+handler, err, want)
		_, err = shop.Batch(ctx, []registry.Operation{operation.RegisterProcess{Registration: job}})
		wantCode(t, "a batch with "+handler, journal.Unbatched(err), want)
		spec := registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: "@daily", Registration: job}}}
		_, err = shop.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: spec, Worker: "w", TTLMs: 60_000})
		wantCode(t, "a schedule with "+handler, err, want)
	}
}
