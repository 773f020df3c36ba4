package work

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file moves the inputs and results that do not fit into the state to and from the value store.
// Spec 11.3.

func readValue(ctx context.Context, r registry.Registry, at registry.ValueLocation) (registry.JSON, error) {
	values, ok := r.(registry.Values)
	if !ok {
		return nil, rules.LargeValueUnsupported(at.ProcessID)
	}
	return values.ReadValue(ctx, at)
}

// transfer repeats an upload or download while the store is unavailable. The attempt yields if it
// can, and the error is then errWaiting. Otherwise it keeps its lease, so that its step does not run again.
func (r *leased) transfer(ctx context.Context, move func(context.Context) error) error {
	began, stalled := time.Now(), false
	defer func() {
		if stalled {
			r.slots.AddStalled(r.Kind(), -1)
		}
	}()
	yields := func(err error) bool {
		if registry.CodeOf(err) != registry.CodeOverloaded {
			return r.yielded.Load()
		}
		if !stalled && r.owner.keepsLease() {
			stalled = true
			r.slots.AddStalled(r.Kind(), 1)
		}
		return r.owner.vacateSlot(began)
	}
	// The client retries for a long time before it returns an error.
	ctx = retry.WithVeto(r.whileLeased(ctx), yields)
	for tries := 1; ; tries++ {
		err := move(ctx)
		if err == nil {
			r.transferred.Store(true)
		}
		if !retry.Transient(err) || r.owner.stopsWaiting() {
			return err
		}
		if tries == 1 {
			r.shared.logger.Warn("failed to transfer a large value; will retry", "job", r.ID(), "error", err)
		}
		if yields(err) {
			return errWaiting
		}
		if !retry.Sleep(ctx, retry.Delay(registry.AsError(err), tries)) {
			return err
		}
	}
}

// upload is [jobs.WithUpload] for an attempt.
func (r *leased) upload(ctx context.Context, value registry.JSON, write func(registry.LargeValue) error) error {
	put := func() (large registry.LargeValue, err error) {
		if r.number > 1 {
			if large, found := r.shared.uploads.take(r.ID(), value); found {
				return large, nil
			}
		}
		err = r.transfer(ctx, func(ctx context.Context) (err error) {
			large, err = jobs.StoreValue(ctx, r.shared.registry, value)
			return err
		})
		return large, err
	}
	return jobs.WithUpload(put, func(large registry.LargeValue) error {
		err := write(large)
		if err == errWaiting {
			r.shared.uploads.keep(r.ID(), value, large)
		}
		return err
	})
}

// download returns a large value. An error must end the attempt, since it is not the handler's.
func (r *leased) download(at registry.ValueLocation) (value registry.JSON, err error) {
	err = r.transfer(r.lease.Context(), func(ctx context.Context) (err error) {
		value, err = readValue(ctx, r.shared.registry, at)
		return err
	})
	r.downloadedBytes.Add(int64(len(value)))
	r.reclaimSlot()
	if err != nil && err != errWaiting && !retry.Transient(err) {
		err = r.shared.code(rules.FailureValueLost, fmt.Errorf("cannot read a large value: %w", err))
	}
	return value, err
}

// inputOf returns the input of the attempt's job, or of the job whose failure that handles.
func (r *leased) inputOf(job *registry.ProcessRecord) (registry.JSON, error) {
	if job.LargeInput == nil {
		return journal.Input(job.Input), nil
	}
	r.loadsInput.Store(true)
	defer r.loadsInput.Store(false)
	return r.download(registry.ValueLocation{ProcessID: job.ID, Entry: registry.EntryInput, Life: job.Life})
}

// finishWithLargeResult completes the job, and releases its lease.
func (r *leased) finishWithLargeResult(ctx context.Context, large registry.LargeValue) error {
	finisher, ok := r.shared.registry.(registry.Finisher)
	if !ok {
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{}, "a large result needs a registry that implements registry.Finisher")
	}
	if err := r.lease.Err(); err != nil {
		return err
	}
	return jobs.FinishOne(ctx, finisher, registry.ProcessEnd{ProcessID: r.ID(), Fence: *r.granted.Fence(), LargeResult: &large})
}
