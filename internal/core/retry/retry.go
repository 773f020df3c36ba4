// Package retry says when a call that failed may be sent again, for the client
// and for workers.
package retry

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// The delay before a retry doubles from the first to the last; up to half of it
// is taken off at random.
const (
	firstDelay = 20 * time.Millisecond
	lastDelay  = time.Second
)

// Delay is how long to wait before the next attempt, after this many failures.
func Delay(failed *registry.Error, failures int) time.Duration {
	wait := lastDelay
	if doubled := firstDelay << min(failures-1, 10); doubled < lastDelay {
		wait = doubled
	}
	wait -= rand.N(wait / 2)
	if hint := failed.Fields.RetryAfterMs; hint != nil {
		// The node's hint is a lower bound. It is cut to an hour.
		wait = max(wait, time.Duration(min(*hint, 3_600_000))*time.Millisecond)
	}
	return wait
}

// Permanent tells that another attempt, here or elsewhere, would get the same
// error.
func Permanent(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeInvalidArgument, registry.CodeTooLarge, registry.CodeUnsupported, registry.CodeUnauthenticated, registry.CodePermissionDenied, registry.CodeOtherCluster:
		return true
	}
	return false
}

// Transient tells that an idempotent write may succeed when it is repeated.
func Transient(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeOutcomeUnknown, registry.CodeNoLeader, registry.CodeNotLeader, registry.CodeOverloaded, registry.CodeSessionExpired:
		return true
	}
	return false
}

// Sleep returns false if the context ends first.
func Sleep(ctx context.Context, wait time.Duration) bool {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// UpgradeInterval is how long a caller goes without a faster call that the cluster was too old for.
const UpgradeInterval = time.Minute
