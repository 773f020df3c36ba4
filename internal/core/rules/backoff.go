package rules

import (
	"cmp"

	"github.com/holdfast-registry/holdfast/registry"
)

// BackoffMs returns how long a job or a step waits after its nth failure. Spec A28. The state
// machine calls it, so its result, and with it the limit of 366 days, must never change.
func BackoffMs(b registry.Backoff, failures uint64) uint64 {
	longest, factor := cmp.Or(b.LongestMs, registry.MaxDelayMs), cmp.Or(b.FactorPercent, 200)
	wait := b.FirstMs
	for ; failures > 1 && wait < longest; failures-- {
		next := wait * factor / 100
		if next == wait {
			break
		}
		wait = next
	}
	return min(wait, longest)
}
