package guides_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// region handler
// payments is a fake bank, which deduplicates by key.
func handlePaidOrders(w *work.Worker, payments map[string]int) {
	work.HandleWith(w, "order", func(ctx context.Context, run *work.Run, cents int) (string, error) {
		return work.Do(ctx, run, "pay", func(ctx context.Context) (string, error) {
			payments[work.IdempotencyKey(ctx)] = cents
			return "paid", nil
		})
	}, work.HandlerVersion(1))
}

// endregion

// region test
func TestOrderIsPaid(t *testing.T) {
	setup := func(w *work.Worker) { handlePaidOrders(w, map[string]int{}) }
	worktest.Run(t, setup, func(t *testing.T, r work.Registry) {
		job, err := work.Submit(t.Context(), r, "order", 250)
		if err != nil {
			t.Fatal(err)
		}
		result, err := work.Await[string](t.Context(), r, job.ID)
		if err != nil || result != "paid" {
			t.Errorf("the job returned %q, %v", result, err)
		}
	})
}

// endregion

func handleTrials(w *work.Worker) {
	work.HandleWorkflow(w, "trial", func(ctx context.Context, run *work.Run, customer string) (string, error) {
		_, err := work.Timer(ctx, run, "trial", 72*time.Hour).Await(ctx)
		return "expired", err
	})
}

func TestTrialLastsThreeDays(t *testing.T) {
	worktest.Run(t, handleTrials, func(t *testing.T, r work.Registry) {
		job, err := work.Submit(t.Context(), r, "trial", "c-1")
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now() // the clock is fake, and time.Sleep passes at once
		_, err = work.Await[string](t.Context(), r, job.ID)
		if took := time.Since(began); err != nil || took < 72*time.Hour {
			t.Errorf("the trial took %v, %v", took, err)
		}
	})
}

func handleRefunds(w *work.Worker) {
	work.HandleWorkflow(w, "refund", func(ctx context.Context, run *work.Run, cents int) (bool, error) {
		return work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, work.Prompt{}).Await(ctx)
	})
}

func TestRefundIsApproved(t *testing.T) {
	worktest.Run(t, handleRefunds, func(t *testing.T, r work.Registry) {
		ctx := t.Context()
		job, err := work.Submit(ctx, r, "refund", 250)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(48 * time.Hour)
		for question, err := range work.Questions(ctx, r.(registry.Questions), registry.QuestionFilter{}) {
			if err != nil {
				t.Fatal(err)
			}
			if err := work.Answer(ctx, r, job.ID, question.Number, true); err != nil {
				t.Fatal(err)
			}
		}
		if approved, err := work.Await[bool](ctx, r, job.ID); err != nil || !approved {
			t.Errorf("the job returned %v, %v", approved, err)
		}
	})
}

func TestOrderIsPaidOnce(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		payments := map[string]int{} // outlives the worker
		start(func(w *work.Worker, _ work.Registry) { handlePaidOrders(w, payments) })
		job, err := work.Submit(t.Context(), r, "order", 250)
		if err != nil {
			t.Fatal(err)
		}
		_, err = work.Await[string](t.Context(), r, job.ID)
		if err != nil || len(payments) != 1 {
			t.Errorf("%d payments, %v", len(payments), err)
		}
	})
}
