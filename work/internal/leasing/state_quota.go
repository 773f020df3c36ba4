package leasing

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// fullWarningInterval is how often a worker logs that its jobs are waiting for memory.
const fullWarningInterval = time.Minute

// Store makes an idempotent write to the job. If the state is full, it yields and returns ErrWaiting, or
// waits for room if another attempt would repeat work.
func (a *Attempt) Store(ctx context.Context, write func(context.Context) error) error {
	return a.AwaitQuota(ctx, a.Owner.VacateSlot, func() error { return RetryWhileTrusted(ctx, a.Lease, write) })
}

// AwaitQuota repeats a write while the cluster's state is full, until the attempt has yielded.
func (a *Attempt) AwaitQuota(ctx context.Context, yields func(blockedAt time.Time) bool, write func() error) error {
	began := time.Now()
	for tries := 1; ; tries++ {
		err := write()
		if !retry.StateFull(err) || a.Owner.StopsWaiting() {
			return err
		}
		a.Shared.warnFull(a, err)
		if yields(began) {
			return ErrWaiting
		}
		if !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			return err
		}
	}
}

func (s *Shared) warnFull(a *Attempt, err error) {
	now := time.Now()
	if last := s.warnedFull.Load(); (last == nil || now.Sub(*last) >= fullWarningInterval) && s.warnedFull.CompareAndSwap(last, &now) {
		s.Logger.Warn("cluster state is full; jobs are waiting for room", "job", a.Process.ID, "error", err)
	}
}
