package rules

import "strings"

// The types of a [registry.OpenWait] that the state machine derives.
const (
	AwaitsLimit  = "limit"
	AwaitsBudget = "budget"
)

const permitTopicPrefix = "\x00permits\x00"

// PermitTopic takes the place of a kind for a long poll that waits for the permits of a job.
func PermitTopic(processID string) string { return permitTopicPrefix + processID }

// IsPermitTopic reports whether a kind comes from [PermitTopic].
func IsPermitTopic(kind string) bool { return strings.HasPrefix(kind, permitTopicPrefix) }
