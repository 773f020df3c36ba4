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

// Guard is how a job learns that its code takes a lock, although the client cannot import package work. Its
// methods are called on the goroutine that asks for the lock.
type Guard interface {
	BeforeLock()
	// AfterLock gets a function that reports whether the lock is still held.
	AfterLock(held func() bool)
}

// WithGuard returns a context that has a guard.
func WithGuard(ctx context.Context, guard Guard) context.Context {
	return context.WithValue(ctx, guardKey{}, guard)
}

// GuardOf returns the context's guard, or nil.
func GuardOf(ctx context.Context) Guard {
	guard, _ := ctx.Value(guardKey{}).(Guard)
	return guard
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
