package guides_test

import (
	"context"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestDeployingNewCode(t *testing.T) {
	var effects []string
	checkFraud := func(context.Context) (bool, error) {
		effects = append(effects, "check fraud")
		return true, nil
	}
	charge := func(context.Context) (string, error) {
		effects = append(effects, "charge")
		return "receipt-1", nil
	}
	registerHandlers := func(w *work.Worker) {
		// region order
		work.HandleWorkflow(w, "order", func(ctx context.Context, run *work.Run, item string) (string, error) {
			if run.HandlerVersion() >= 2 {
				if _, err := work.Do(ctx, run, "check fraud", checkFraud); err != nil {
					return "", err
				}
			}
			if _, err := work.Do(ctx, run, "charge", charge); err != nil {
				return "", err
			}
			return work.OnSignal[string](ctx, run, "shipped").Await(ctx)
		}, work.HandlerVersion(2))
		// endregion
	}

	// region replay
	history, err := os.ReadFile("testdata/order.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := worktest.Replay(t, history, registerHandlers).Err(); err != nil {
		t.Error(err)
	}
	// endregion

	worktest.Run(t, registerHandlers, func(t *testing.T, r work.Registry) {
		job := must(work.Submit(t.Context(), r, "order", "book"))
		check(t, work.Signal(t.Context(), r, job.ID, "shipped", "today"))
		wantResult(t, r, job, "today")
	})
	if want := []string{"check fraud", "charge"}; !slices.Equal(effects, want) {
		t.Errorf("the effects are %q, want %q", effects, want)
	}
}

func TestDeployingNewCode_Cutover(t *testing.T) {
	var cutover time.Time
	var effects []string
	checkFraud := func(context.Context) (bool, error) {
		effects = append(effects, "check fraud")
		return true, nil
	}
	ship := func(context.Context) (string, error) {
		effects = append(effects, "ship")
		return "parcel-1", nil
	}
	order := func(ctx context.Context, run *work.Run, item string) (string, error) {
		if _, err := work.OnSignal[bool](ctx, run, "paid").Await(ctx); err != nil {
			return "", err
		}
		if !run.Now().Before(cutover) {
			if _, err := work.Do(ctx, run, "check fraud", checkFraud); err != nil {
				return "", err
			}
		}
		return work.Do(ctx, run, "ship", ship)
	}

	worktest.Run(t, handling("order", order), func(t *testing.T, r work.Registry) {
		cutover = time.Now().Add(time.Minute)
		early := must(work.Submit(t.Context(), r, "order", "book"))
		late := must(work.Submit(t.Context(), r, "order", "lamp"))
		for _, job := range []work.Job{early, late} {
			check(t, work.Signal(t.Context(), r, job.ID, "paid", true))
			wantResult(t, r, job, "parcel-1")
			time.Sleep(time.Until(cutover))
		}
	})
	if want := []string{"ship", "check fraud", "ship"}; !slices.Equal(effects, want) {
		t.Errorf("the effects are %q, want %q", effects, want)
	}
}
