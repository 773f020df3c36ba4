// Package retry classifies errors as transient or permanent and computes the backoff between
// retries, for the client and for workers.
package retry

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// The backoff doubles from firstDelay up to lastDelay. Jitter subtracts up to half of it.
const (
	firstDelay = 20 * time.Millisecond
	lastDelay  = time.Second
)

// Delay returns the backoff after the given number of consecutive failures.
func Delay(failed *registry.Error, failures int) time.Duration {
	wait := min(firstDelay<<min(failures-1, 10), lastDelay)
	wait -= rand.N(wait / 2)
	if hint := failed.Fields.RetryAfterMs; hint != nil {
		// The node's retry-after hint is a lower bound, capped at an hour.
		wait = max(wait, time.Duration(min(*hint, 3_600_000))*time.Millisecond)
	}
	return wait
}

// Permanent reports whether a retry would get the same error on any node.
func Permanent(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeInvalidArgument, registry.CodeTooLarge, registry.CodeUnsupported, registry.CodeUnauthenticated, registry.CodePermissionDenied, registry.CodeOtherCluster:
		return true
	}
	return false
}

// Transient reports whether an idempotent write may succeed if it is retried.
func Transient(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeOutcomeUnknown, registry.CodeNoLeader, registry.CodeNotLeader, registry.CodeOverloaded, registry.CodeSessionExpired:
		return true
	}
	return false
}

// StateFull reports whether the cluster rejected a write because its state has no room for it. The
// code is QuotaExceeded, Overloaded, or OutcomeUnknown if an earlier try got no response.
func StateFull(err error) bool {
	failed, ok := errors.AsType[*registry.Error](err)
	return ok && failed.Fields.Field == "state" && failed.Fields.Limit != nil
}

// Sleep waits for the duration, and returns false if ctx is done first.
func Sleep(ctx context.Context, wait time.Duration) bool {
	if wait <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

type vetoKey struct{}

// WithVeto returns a context whose calls ask veto before each retry, and give up if it returns true.
func WithVeto(ctx context.Context, veto func(failed error) bool) context.Context {
	return context.WithValue(ctx, vetoKey{}, veto)
}

// Vetoed reports whether the caller wants no retry after this error.
func Vetoed(ctx context.Context, failed error) bool {
	veto, ok := ctx.Value(vetoKey{}).(func(error) bool)
	return ok && veto(failed)
}
