package work

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// getJob reads a job, whose input or result may be a placeholder.
func getJob(ctx context.Context, r registry.Registry, id string) (registry.ProcessRecord, error) {
	return r.GetProcess(registry.WithLargeValues(ctx), id)
}

// largeResultOf returns where the result of a job is, or nil unless it is large.
func largeResultOf(job *registry.ProcessRecord) *registry.ValueLocation {
	if job.LargeResult == nil {
		return nil
	}
	return &registry.ValueLocation{ProcessID: job.ID, Entry: registry.EntryResult, Life: job.Life}
}

// awaitLargeResult downloads the result of a job, and waits while the store is unavailable.
func awaitLargeResult(ctx context.Context, r registry.Registry, at registry.ValueLocation) (value registry.JSON, err error) {
	err = poll(ctx, func() (_ bool, err error) {
		if value, err = leasing.ReadValue(ctx, r, at); retry.Transient(err) && !isClosed(r) {
			return false, nil
		}
		return true, err
	})
	return value, err
}
