package rules

import "slices"

// HoldKey is the limit key of the jobs that `holdfast recover` holds. The hold is a pause of this
// key, so it needs no rule of its own in the state machine, and no new storage format. Spec A31.
const HoldKey = "holdfast:hold"

// WithHold returns the limit keys of a held job. They may be one more than a caller can set.
func WithHold(keys []string) []string { return append(WithoutHold(keys), HoldKey) }

// WithoutHold returns a copy of a job's limit keys without [HoldKey].
func WithoutHold(keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return key == HoldKey })
}
