package rules

import (
	"cmp"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// MinTrailingLogs is the number of entries that a Raft log always retains. With fewer, a follower whose
// last response was lost could be sent a snapshot that is older than the end of its log, which
// hashicorp/raft does not survive. ADR 0059 has the argument.
const MinTrailingLogs = 64

// ValidateRetention checks a retention rule. Spec A29.
func ValidateRetention(rule registry.RetentionRule) error {
	if err := ValidateString("rule.kind", rule.Kind); err != nil {
		return err
	}
	const forever = "to retain forever"
	err := cmp.Or(validatePeriod("rule.completed_ms", rule.CompletedMs, forever), validatePeriod("rule.failed_ms", rule.FailedMs, forever))
	if err != nil || rule.WhenFullAfterMs == nil {
		return err
	}
	return validatePeriod("rule.when_full_after_ms", *rule.WhenFullAfterMs, "to delete nothing early")
}

func validatePeriod(field string, ms uint64, zeroMeans string) error {
	if ms == 0 || ms >= registry.MinRetentionMs && ms <= registry.MaxRetentionMs {
		return nil
	}
	const shortest, longest = registry.MinRetentionMs * time.Millisecond, registry.MaxRetentionMs * time.Millisecond
	return invalid(field, "%s is %d, and must be from %d (%v) to %d (%v), or 0 %s", field, ms, registry.MinRetentionMs, shortest, uint64(registry.MaxRetentionMs), longest, zeroMeans)
}

// ValidateArchiveProgress checks an archiver's report. See spec 12.3.
func ValidateArchiveProgress(progress registry.ArchiveProgress) error {
	if progress.TTLMs > registry.MaxLeaseTTLMs {
		return invalid("progress.ttl_ms", "progress.ttl_ms is %d, and must be at most %d", progress.TTLMs, uint64(registry.MaxLeaseTTLMs))
	}
	return cmp.Or(ValidateID("progress.id", progress.ID), ValidateID("progress.holder", progress.Holder),
		ValidateString("progress.problem", progress.Problem), ValidateString("progress.description", progress.Description))
}
