package guides_test

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestFailedJobs_Continue(t *testing.T) {
	charges, providerDown := 0, true
	worktest.Run(t, func(w *work.Worker) {
		work.HandleWith(w, "invoice", func(ctx context.Context, run *work.Run, _ int) (string, error) {
			_, err := work.Do(ctx, run, "charge", func(context.Context) (int, error) {
				charges++
				return charges, nil
			})
			if err != nil {
				return "", err
			}
			return work.Do(ctx, run, "send", func(context.Context) (string, error) {
				if providerDown {
					return "", work.Fail("provider_down", nil)
				}
				return "sent", nil
			})
		}, work.HandlerVersion(1))
	}, func(t *testing.T, r work.Registry) {
		ctx, c := t.Context(), r.(*memory.Registry)
		id := must(work.Submit(ctx, c, "invoice", 17)).ID
		if _, err := work.Await[string](ctx, c, id); err == nil {
			t.Fatal("the job has not failed")
		}
		providerDown = false

		// region continue
		_, err := c.ContinueProcess(ctx, id, registry.Continuation{Reason: "the provider is back"})
		// endregion
		check(t, err)
		if result := must(work.Await[string](ctx, c, id)); result != "sent" || charges != 1 {
			t.Errorf("got %q after %d charges", result, charges)
		}
	})
}
