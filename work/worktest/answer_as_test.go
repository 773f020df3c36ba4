package worktest_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// handleApprovals registers a plain job and a workflow, whose input is the approver.
func handleApprovals(w *work.Worker) {
	ask := func(ctx context.Context, run *work.Run, approver string) (bool, error) {
		prompt := work.Prompt{Approvers: []string{approver}}
		return work.QuestionWith[bool](ctx, run, "approve", time.Hour, prompt).Await(ctx)
	}
	work.Handle(w, "job", ask)
	work.HandleWorkflow(w, "workflow", ask)
}

func submitApproval(t *testing.T, r work.Registry, kind, approver string) string {
	t.Helper()
	job, err := work.Submit(t.Context(), r, kind, approver)
	if err != nil {
		t.Fatal(err)
	}
	return job.ID
}

func onlyMemberApproves(t *testing.T, r work.Registry, kind string) {
	ctx := t.Context()
	worktest.AnswerAs(t, r, "oidc/corp/bob", "group/corp/sales", "group/other/finance")
	id := submitApproval(t, r, kind, "group/corp/finance")
	time.Sleep(5 * time.Minute) // enough for the retry after a kill
	open, err := r.(registry.Questions).ListQuestions(ctx, registry.QuestionFilter{}, registry.PageRequest{})
	if err != nil || len(open.Items) != 1 {
		t.Fatalf("the open questions are %v, %v", open.Items, err)
	}
	number := open.Items[0].Number
	if err := work.Answer(ctx, r, id, number, false); !errors.Is(err, registry.ErrPermissionDenied) {
		t.Fatalf("the answer of a non-member returned %v", err)
	}

	worktest.AnswerAs(t, r, "oidc/corp/ann", "group/corp/finance")
	if err := work.Answer(ctx, r, id, number, true); err != nil {
		t.Fatal(err)
	}
	if approved, err := work.Await[bool](ctx, r, id); err != nil || !approved {
		t.Fatalf("the job returned %v, %v", approved, err)
	}
	events, err := r.EventsAfter(ctx, id, 0, registry.PageRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var authors []registry.Author
	for _, event := range events.Items {
		if event.By != nil {
			authors = append(authors, *event.By)
		}
	}
	if len(authors) != 1 || authors[0] != (registry.Author{Name: "oidc/corp/ann", Unverified: true}) {
		t.Errorf("the history has the authors %v", authors)
	}
}

func TestAnswerAs_OnlyAMemberApproves(t *testing.T) {
	for _, kind := range []string{"job", "workflow"} {
		t.Run(kind, func(t *testing.T) {
			worktest.Run(t, handleApprovals, func(t *testing.T, r work.Registry) { onlyMemberApproves(t, r, kind) })
		})
		t.Run(kind+" with kills", func(t *testing.T) {
			worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
				start(func(w *work.Worker, _ work.Registry) { handleApprovals(w) })
				onlyMemberApproves(t, r, kind)
			})
		})
	}
}

func TestAnswerAs_QuestionsThatFail(t *testing.T) {
	worktest.Run(t, handleApprovals, func(t *testing.T, r work.Registry) {
		wantFailure := func(approver, advice string) {
			t.Helper()
			_, err := work.Await[bool](t.Context(), r, submitApproval(t, r, "workflow", approver))
			if err == nil || !strings.Contains(err.Error(), advice) {
				t.Errorf("with the approver %q, the job returned %v", approver, err)
			}
		}
		wantFailure("group/corp/finance", "call worktest.AnswerAs")
		worktest.AnswerAs(t, r, "oidc/corp/ann")
		for _, malformed := range []string{"group/finance", "group//finance", "oidc/corp/"} {
			wantFailure(malformed, "is not the full name")
		}
	})
}

// A misuse fails the test, so each runs in a process of its own.
func TestAnswerAs_Misuse(t *testing.T) {
	const variable = "WORKTEST_ANSWER_AS"
	if group := os.Getenv(variable); group != "" {
		worktest.AnswerAs(t, memory.New(), "oidc/corp/ann", group)
		return
	}
	for group, advice := range map[string]string{"group/finance": "is not the full name", "group/corp/finance": "needs the registry"} {
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), variable+"="+group)
		if output, err := child.CombinedOutput(); err == nil || !strings.Contains(string(output), advice) {
			t.Errorf("with %q, the test returned %v:\n%s", group, err, output)
		}
	}
}
