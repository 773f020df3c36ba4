package guides_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestApprovals(t *testing.T) {
	type Refund struct {
		Order string
		Cents int
	}
	pay := func(context.Context, Refund) (string, error) { return "refunded", nil }
	setup := func(w *work.Worker) {
		// region ask
		work.HandleWorkflow(w, "refund", func(ctx context.Context, run *work.Run, refund Refund) (string, error) {
			approved, err := work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, work.Prompt{
				Title:   "Refund order " + refund.Order + "?",
				Payload: map[string]any{"order": refund.Order, "cents": refund.Cents},
			}).Await(ctx)
			switch {
			case errors.Is(err, work.ErrNoAnswer):
				return "expired", nil
			case err != nil:
				return "", err
			case !approved:
				return "rejected", nil
			}
			return work.Do(ctx, run, "pay", func(ctx context.Context) (string, error) {
				return pay(ctx, refund)
			})
		})
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		small := must(work.Submit(t.Context(), c, "refund", Refund{"17", 250}))
		large := must(work.Submit(t.Context(), c, "refund", Refund{"18", 90_000}))
		time.Sleep(time.Minute) // on the fake clock
		check(t, reviewRefunds(t.Context(), c.(*memory.Registry)))
		wantResult(t, c, small, "refunded")
		wantResult(t, c, large, "rejected")
	})
}

func reviewRefunds(ctx context.Context, c *memory.Registry) error {
	review := func(title string, _ registry.JSON) bool { return title == "Refund order 17?" }
	for question, err := range work.Questions(ctx, c, registry.QuestionFilter{Kind: "refund"}) {
		if err != nil {
			return err
		}
		approved := review(question.Title, question.Payload)
		if err := work.Answer(ctx, c, question.ProcessID, question.Number, approved); err != nil {
			return err
		}
	}
	return nil
}

func TestApprovals_ApproversNeedTLS(t *testing.T) {
	setup := func(w *work.Worker) {
		work.HandleWorkflow(w, "payout", func(ctx context.Context, run *work.Run, cents int) (bool, error) {
			approved, err := work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, work.Prompt{
				Payload:   cents,
				Approvers: []string{"token/finance"},
			}).Await(ctx)
			return approved, err
		})
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "payout", 250))
		if _, err := work.Await[bool](t.Context(), c, job.ID); err == nil || !strings.Contains(err.Error(), "TLS") {
			t.Errorf("the job returned %v", err)
		}
	})
}

func TestApprovals_AMemberApproves(t *testing.T) {
	setup := func(w *work.Worker) {
		work.HandleWorkflow(w, "payout", func(ctx context.Context, run *work.Run, _ int) (bool, error) {
			prompt := work.Prompt{Approvers: []string{"group/corp/finance"}}
			return work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, prompt).Await(ctx)
		})
	}
	worktest.Run(t, setup, func(t *testing.T, r work.Registry) {
		worktest.AnswerAs(t, r, "oidc/corp/ann@example.com", "group/corp/finance")
		job, err := work.Submit(t.Context(), r, "payout", 250)
		check(t, err)
		time.Sleep(time.Minute)
		for question, err := range work.Questions(t.Context(), r.(registry.Questions), registry.QuestionFilter{}) {
			check(t, err)
			check(t, work.Answer(t.Context(), r, job.ID, question.Number, true))
		}
		if approved, err := work.Await[bool](t.Context(), r, job.ID); err != nil || !approved {
			t.Errorf("the job returned %v, %v", approved, err)
		}
	})
}
