package retry

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// Unavailable reports whether a call failed because no leader responded. Unlike an overloaded
// cluster, an unavailable one gains nothing from a long backoff.
func Unavailable(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeNoLeader, registry.CodeNotLeader, registry.CodeOutcomeUnknown:
		return true
	}
	return false
}

type promptKey struct{}

// Promptly returns a context whose calls notice the end of an outage within a third of a second.
func Promptly(ctx context.Context) context.Context { return context.WithValue(ctx, promptKey{}, true) }

// DelayOfCall is [Delay] for a call, whose context may come from [Promptly].
func DelayOfCall(ctx context.Context, failed *registry.Error, failures int) time.Duration {
	if ctx.Value(promptKey{}) != nil && Unavailable(failed) {
		failures = min(failures, 5)
	}
	return Delay(failed, failures)
}
