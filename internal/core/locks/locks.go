// Package locks registers locks and waits for them, for the client and for `holdfast lease hold`.
package locks

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Register creates a process that only names a lock, unless the ID is in use. kind may be empty.
func Register(ctx context.Context, r registry.Processes, id, kind string) error {
	_, err := r.RegisterProcess(ctx, rules.MarkedLockRegistration(id, kind))
	if errors.Is(err, registry.ErrAlreadyExists) {
		return nil
	}
	return err
}

type guardKey struct{}

// WithGuard returns a context for which [RunGuard] calls guard. That is how a workflow learns that its
// code takes a lock, although the client cannot import package work.
func WithGuard(ctx context.Context, guard func()) context.Context {
	return context.WithValue(ctx, guardKey{}, guard)
}

// RunGuard calls the context's guard, if it has one, on the goroutine that is about to wait for a lock.
func RunGuard(ctx context.Context) {
	if guard, ok := ctx.Value(guardKey{}).(func()); ok {
		guard()
	}
}

// LiveLease returns the lease of a process, or nil if that is free or has expired.
func LiveLease(ctx context.Context, r registry.Leases, id string) (*registry.ProcessLease, error) {
	var info registry.AnswerInfo
	lease, err := r.GetProcessLease(registry.WithAnswerInfo(ctx, &info), id)
	if err != nil || lease == nil || lease.ExpiresAtMs <= info.ClockMs {
		return nil, err
	}
	return lease, nil
}
