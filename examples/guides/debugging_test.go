package guides_test

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestDebugging_LogLinesAreStored(t *testing.T) {
	setup := func(w *work.Worker) {
		// region details
		work.HandleWith(w, "status", func(ctx context.Context, run *work.Run, order string) (string, error) {
			return work.Do(ctx, run, "look up", func(ctx context.Context) (string, error) {
				work.Logger(ctx, run).Info("looking up", "order", order)
				return "shipped", nil
			}, work.StepTitle("Find the order"), work.StepArguments(order))
		}, work.HandlerVersion(1))
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "status", "A-17"))
		wantResult(t, c, job, "shipped")
		var log work.Transcript
		for chunk, err := range work.Follow(t.Context(), c, job.ID, "log", "") {
			check(t, err)
			log.Add(chunk)
		}
		if !strings.Contains(log.String(), "order=A-17") {
			t.Errorf("the job's log is %q", log.String())
		}
	})
}
