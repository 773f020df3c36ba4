package workload

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// repair starts bulks until the load ends. It waits neither for the provider nor for the last
// bulk, so jobs fail again while their bulk runs, and bulks compete for jobs.
func (ws *Workers) repair(load context.Context) {
	for ws.rest(load, 2*time.Second, 4*time.Second); load.Err() == nil; ws.rest(load, time.Second, 4*time.Second) {
		// Spread over a time, so that faults come between its steps. The outcome does not matter:
		// finishRepair reads all bulks.
		_ = ws.startBulk(load, uint64(1000+ws.draw(2000)))
	}
}

func (ws *Workers) startBulk(ctx context.Context, overMs uint64) error {
	filter := registry.ProcessListFilter{Code: history.ProviderDown} // also the jobs in trees
	_, err := ws.outside.StartBulk(ctx, registry.BulkSpec{Action: registry.BulkContinue, Filter: filter, OverMs: overMs})
	return err
}

// finishRepair starts a last bulk, waits for the end of all bulks, and notes them.
func (ws *Workers) finishRepair(ctx context.Context) {
	var bulks []registry.BulkRecord
	for started, ended := false, false; !ended && ctx.Err() == nil; ws.rest(ctx, 0, 100*time.Millisecond) {
		if !started {
			started = ws.startBulk(ctx, 0) == nil
		} else if read, err := registry.Collect(ctx, ws.outside.ListBulks); err == nil {
			bulks, ended = read, true
			for _, b := range bulks {
				ended = ended && b.State.Ended()
				if b.State == registry.BulkPaused && ws.Quota > 0 {
					// It paused itself at the quota. After an error, the next pass tries again.
					_, _ = ws.outside.SetBulkState(ctx, b.ID, registry.BulkRunning, "")
				}
			}
		}
	}
	for _, b := range bulks {
		ws.recorder.Bulk(b)
	}
}
