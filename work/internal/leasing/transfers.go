package leasing

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file moves the inputs and results that do not fit into the state to and from the value store.
// Spec 11.3.

// ReadValue makes one try to download a large value.
func ReadValue(ctx context.Context, r registry.Registry, at registry.ValueLocation) (registry.JSON, error) {
	values, ok := r.(registry.Values)
	if !ok {
		return nil, rules.LargeValueUnsupported(at.ProcessID)
	}
	return values.ReadValue(ctx, at)
}

// transfer repeats an upload or download while the store is unavailable. The attempt yields if it
// can, and the error is then ErrWaiting. Otherwise it keeps its lease, so that its step does not run again.
func (a *Attempt) transfer(ctx context.Context, move func(context.Context) error) error {
	began, stalled := time.Now(), false
	defer func() {
		if stalled {
			a.Slots.AddStalled(a.Kind(), -1)
		}
	}()
	yields := func(err error) bool {
		if registry.CodeOf(err) != registry.CodeOverloaded {
			return a.Yielded.Load()
		}
		if !stalled && a.Owner.KeepsLease() {
			stalled = true
			a.Slots.AddStalled(a.Kind(), 1)
		}
		return a.Owner.VacateSlot(began)
	}
	// The client retries for a long time before it returns an error.
	ctx = retry.WithVeto(a.WhileLeased(ctx), yields)
	for tries := 1; ; tries++ {
		err := move(ctx)
		if err == nil {
			a.Transferred.Store(true)
		}
		if !retry.Transient(err) || a.Owner.StopsWaiting() {
			return err
		}
		if tries == 1 {
			a.Shared.Logger.Warn("failed to transfer a large value; will retry", "job", a.ID(), "error", err)
		}
		if yields(err) {
			return ErrWaiting
		}
		if !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			return err
		}
	}
}

// Upload is [jobs.WithUpload] for an attempt.
func (a *Attempt) Upload(ctx context.Context, value registry.JSON, write func(registry.LargeValue) error) error {
	put := func() (large registry.LargeValue, err error) {
		if a.Number > 1 {
			if large, found := a.Shared.uploads.take(a.ID(), value); found {
				return large, nil
			}
		}
		err = a.transfer(ctx, func(ctx context.Context) (err error) {
			large, err = jobs.StoreValue(ctx, a.Shared.Registry, value)
			return err
		})
		return large, err
	}
	return jobs.WithUpload(put, func(large registry.LargeValue) error {
		err := write(large)
		if err == ErrWaiting {
			a.Shared.uploads.keep(a.ID(), value, large)
		}
		return err
	})
}

// Download returns a large value. An error must end the attempt, since it is not the handler's.
func (a *Attempt) Download(at registry.ValueLocation) (value registry.JSON, err error) {
	err = a.transfer(a.Lease.Context(), func(ctx context.Context) (err error) {
		value, err = ReadValue(ctx, a.Shared.Registry, at)
		return err
	})
	a.downloadedBytes.Add(int64(len(value)))
	a.ReclaimSlot()
	if err != nil && err != ErrWaiting && !retry.Transient(err) {
		err = a.Shared.Code(rules.FailureValueLost, fmt.Errorf("cannot read a large value: %w", err))
	}
	return value, err
}

// InputOf returns the input of the attempt's job, or of the job whose failure that handles.
func (a *Attempt) InputOf(job *registry.ProcessRecord) (registry.JSON, error) {
	if job.LargeInput == nil {
		return journal.Input(job.Input), nil
	}
	a.LoadsInput.Store(true)
	defer a.LoadsInput.Store(false)
	return a.Download(registry.ValueLocation{ProcessID: job.ID, Entry: registry.EntryInput, Life: job.Life})
}

// FinishWithLargeResult completes the job, and releases its lease.
func (a *Attempt) FinishWithLargeResult(ctx context.Context, large registry.LargeValue) error {
	finisher, ok := a.Shared.Registry.(registry.Finisher)
	if !ok {
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{}, "a large result needs a registry that implements registry.Finisher")
	}
	if err := a.Lease.Err(); err != nil {
		return err
	}
	return jobs.FinishOne(ctx, finisher, registry.ProcessEnd{ProcessID: a.ID(), Fence: *a.Granted.Fence(), LargeResult: &large})
}

// maxUnusedUploads bounds the receipts of jobs that never return to this worker.
const maxUnusedUploads = 10_000

// unusedUploads has the receipts of attempts that have yielded between an upload and its write. If each
// replay uploaded the value again, a long wait for room would use up the upload quota.
type unusedUploads struct {
	mu       sync.Mutex
	receipts map[uploadKey]registry.LargeValue
}

type uploadKey struct {
	jobID string
	hash  [sha256.Size]byte
}

func (u *unusedUploads) keep(jobID string, value registry.JSON, large registry.LargeValue) {
	hash := sha256.Sum256([]byte(value))
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.receipts == nil || len(u.receipts) >= maxUnusedUploads {
		u.receipts = make(map[uploadKey]registry.LargeValue)
	}
	u.receipts[uploadKey{jobID, hash}] = large
}

// take returns a receipt only once, because it may have expired.
func (u *unusedUploads) take(jobID string, value registry.JSON) (registry.LargeValue, bool) {
	key := uploadKey{jobID, sha256.Sum256([]byte(value))}
	u.mu.Lock()
	defer u.mu.Unlock()
	large, found := u.receipts[key]
	delete(u.receipts, key)
	return large, found
}
