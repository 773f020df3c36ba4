package work_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// After a crash, the cleanup has to know of every step that may have run.
func TestCleanupTimeout_StoresACallBeforeItsStepStarts(t *testing.T) {
	var started, checked chan struct{}
	worktest.Run(t, func(w *work.Worker) {
		started, checked = make(chan struct{}), make(chan struct{}) // in the bubble of the fake clock
		work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			return work.Do(ctx, run, "charge", func(context.Context) (any, error) {
				close(started)
				<-checked
				return nil, nil
			})
		})
	}, func(t *testing.T, r work.Registry) {
		defer close(checked)
		job, err := work.Submit(t.Context(), r, "order", nil, work.CleanupTimeout(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		<-started
		events, err := r.EventsAfter(t.Context(), job.ID, 0, registry.PageRequest{})
		describesCall := func(event registry.ProcessEvent) bool {
			entry := journal.Parse(&event)
			return entry != nil && len(entry.Calls) == 1
		}
		if err != nil || !slices.ContainsFunc(events.Items, describesCall) {
			t.Errorf("the step has started with the events %+v (%v)", events.Items, err)
		}
	})
}
