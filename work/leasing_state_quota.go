package work

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// fullWarningInterval is how often a worker logs that its jobs are waiting for memory.
const fullWarningInterval = time.Minute

// store makes an idempotent write to the job. If the state is full, it yields and returns errWaiting, or
// waits for room if another attempt would repeat work.
func (r *leased) store(ctx context.Context, write func(context.Context) error) error {
	return r.awaitQuota(ctx, r.owner.vacateSlot, func() error { return retryWhileTrusted(ctx, r.lease, write) })
}

// awaitQuota repeats a write while the cluster's state is full, until the attempt has yielded.
func (r *leased) awaitQuota(ctx context.Context, yields func(blockedAt time.Time) bool, write func() error) error {
	began := time.Now()
	for tries := 1; ; tries++ {
		err := write()
		if !retry.StateFull(err) || r.owner.stopsWaiting() {
			return err
		}
		r.shared.warnFull(r, err)
		if yields(began) {
			return errWaiting
		}
		if !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			return err
		}
	}
}

func (w *shared) warnFull(run *leased, err error) {
	now := time.Now()
	if last := w.warnedFull.Load(); (last == nil || now.Sub(*last) >= fullWarningInterval) && w.warnedFull.CompareAndSwap(last, &now) {
		w.logger.Warn("cluster state is full; jobs are waiting for room", "job", run.process.ID, "error", err)
	}
}
