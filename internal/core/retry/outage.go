package retry

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// promptTries is how many tries a call makes before its backoff would exceed a third of a second.
const promptTries = 6

// Unavailable reports whether a call failed because no leader responded. Unlike an overloaded
// cluster, an unavailable one gains nothing from a long backoff.
func Unavailable(err error) bool {
	switch registry.CodeOf(err) {
	case registry.CodeNoLeader, registry.CodeNotLeader, registry.CodeOutcomeUnknown:
		return true
	}
	return false
}

// Promptly makes an idempotent call of a client so that it notices the end of an outage within about
// half a second. While the cluster is unavailable, and for at most timeout, it restarts the call
// whenever the client's backoff has grown.
func Promptly(ctx context.Context, timeout time.Duration, call func(context.Context) error) error {
	deadline := time.Now().Add(timeout)
	var unknown error
	for {
		tries, vetoed := 0, false
		err := call(WithVeto(ctx, func(failed error) bool {
			tries++
			vetoed = Unavailable(failed) && (tries >= promptTries || time.Now().After(deadline))
			return vetoed
		}))
		if registry.CodeOf(err) == registry.CodeOutcomeUnknown {
			unknown = err
		}
		if vetoed && time.Now().Before(deadline) {
			continue
		}
		if err != nil && unknown != nil {
			return unknown // a later rejection does not prove that the write was not applied
		}
		return err
	}
}
