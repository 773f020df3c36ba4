package rules

import (
	"cmp"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// ValidateRetention checks a retention rule. Spec A29.
func ValidateRetention(rule registry.RetentionRule) error {
	if err := ValidateString("rule.kind", rule.Kind); err != nil {
		return err
	}
	for _, t := range []struct {
		field string
		ms    uint64
	}{{"rule.completed_ms", rule.CompletedMs}, {"rule.failed_ms", rule.FailedMs}} {
		if t.ms > 0 && (t.ms < registry.MinRetentionMs || t.ms > registry.MaxRetentionMs) {
			const shortest, longest = registry.MinRetentionMs * time.Millisecond, registry.MaxRetentionMs * time.Millisecond
			return invalid(t.field, "%s is %d, and must be from %d (%v) to %d (%v), or 0 to retain forever", t.field, t.ms, registry.MinRetentionMs, shortest, uint64(registry.MaxRetentionMs), longest)
		}
	}
	return nil
}

// ValidateArchiveProgress checks an archiver's report. See spec 12.3.
func ValidateArchiveProgress(progress registry.ArchiveProgress) error {
	if progress.TTLMs > registry.MaxLeaseTTLMs {
		return invalid("progress.ttl_ms", "progress.ttl_ms is %d, and must be at most %d", progress.TTLMs, uint64(registry.MaxLeaseTTLMs))
	}
	return cmp.Or(ValidateID("progress.id", progress.ID), ValidateID("progress.holder", progress.Holder),
		ValidateString("progress.problem", progress.Problem), ValidateString("progress.description", progress.Description))
}
