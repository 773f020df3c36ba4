package work

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// fullWarningInterval is how often a worker logs that its jobs are waiting for memory.
const fullWarningInterval = time.Minute

// stateFull reports whether the cluster rejected a write because its state has no room for it. The
// code is QuotaExceeded, Overloaded, or OutcomeUnknown if an earlier try got no response.
func stateFull(err error) bool {
	var failed *registry.Error
	return errors.As(err, &failed) && (failed.Code == registry.CodeQuotaExceeded || failed.Fields.Field == "state" && failed.Fields.Limit != nil)
}

// store writes the result of a step or job. The work has been done, so it waits for room rather
// than let another attempt repeat it.
func (r *Run) store(ctx context.Context, write func(context.Context) error) error {
	return retryWhileTrusted(ctx, r.lease, func(ctx context.Context) error {
		err := write(ctx)
		r.worker.warnIfFull(r, err)
		return err
	})
}

func (w *Worker) warnIfFull(run *Run, err error) {
	if !stateFull(err) {
		return
	}
	now := time.Now()
	if last := w.warnedFull.Load(); (last == nil || now.Sub(*last) >= fullWarningInterval) && w.warnedFull.CompareAndSwap(last, &now) {
		w.logger.Warn("cluster state is full; keeping the result until there is room", "job", run.process.ID, "error", err)
	}
}
