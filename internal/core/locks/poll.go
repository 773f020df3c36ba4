package locks

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file waits for a lock with only the calls of [registry.Registry], which a wrapper may override.

// poll claims the lease if a read finds it available, because even a rejected claim is a write.
func (w *Waiter) poll(ctx context.Context) error {
	if !w.Request.AllowJob && !w.checkedJob {
		if err := w.rejectJob(ctx); err != nil {
			return err
		}
		w.checkedJob = true
	}
	held, err := LiveLease(retry.Promptly(ctx), w.Registry, w.Request.Name)
	switch {
	case err != nil:
		return err
	case held == nil:
		return w.claim(ctx)
	case held.FencingToken != w.deniedToken && held.Owner.SameIncarnation(w.Request.Owner):
		err := w.claim(ctx)
		if errors.As(err, new(*HeldError)) {
			w.deniedToken = held.FencingToken
		}
		return err
	}
	return w.reclaim(ctx, &HeldError{Holder: held})
}

func (w *Waiter) claim(ctx context.Context) error {
	r, request := w.Registry, &w.Request
	sent := w.Clock()
	outcome, err := r.ClaimProcessLease(ctx, request.Name, request.Owner, request.TTLMs)
	if errors.Is(err, registry.ErrNotFound) && request.Register {
		// The lock was deleted meanwhile, or its registration was rejected and now gives the reason.
		if err := Register(ctx, r, request.Name, request.Kind); err != nil {
			return err
		}
		outcome, err = r.ClaimProcessLease(ctx, request.Name, request.Owner, request.TTLMs)
	}
	switch {
	case err != nil:
		return w.noteError(err)
	case outcome.Busy != nil:
		return &HeldError{Holder: outcome.Busy}
	}
	return w.keep(*outcome.Acquired, sent)
}

// rejectJob returns an error if the name is the ID of a job, whose lease belongs to its worker. It registers a
// missing lock, so that no job can get the ID before the claim.
func (w *Waiter) rejectJob(ctx context.Context) error {
	r, id := w.Registry, w.Request.Name
	reading := registry.WithLargeValues(retry.Promptly(ctx))
	record, err := r.GetProcess(reading, id)
	// A wrapper of the registry may prefix the IDs of its writes and not those of this read, so the
	// registration has the last word.
	if errors.Is(err, registry.ErrNotFound) || err == nil && rules.IsJob(&record.ProcessRegistration) {
		if _, err := r.RegisterProcess(ctx, rules.MarkedLockRegistration(id, w.Request.Kind)); err == nil || isTemporary(err) {
			return err
		}
		record, err = r.GetProcess(reading, id)
	}
	switch {
	case err != nil && (isTemporary(err) || ctx.Err() != nil):
		return err
	case err == nil && rules.IsJob(&record.ProcessRegistration):
		return rules.ErrJobAsLock(record.ID, record.Status.State)
	}
	// Any other error is left to the claim, which may not need what was denied here.
	return nil
}
