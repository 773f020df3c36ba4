package rules

import (
	"cmp"

	"github.com/holdfast-registry/holdfast/registry"
)

// ScheduleKeyPrefix begins the serial keys that enforce overlap policies. Such a key does not wait for
// the lease of a finished process, because a schedule's workers need not release theirs.
const ScheduleKeyPrefix = "schedule/"

// Merges reports whether a registration may be merged into another process. Spec A35.
func Merges(r *registry.ProcessRegistration) bool { return r.Unique != nil || r.Debounce != nil }

// KeepsKey reports whether a process with these keys holds one of them until it finishes.
func KeepsKey(unique *registry.UniqueKey, serial *registry.SerialKey) bool {
	return serial != nil || unique != nil && !unique.UntilStarted
}

// validateKeys checks the unique, debounce and serial keys. Spec A35.
func validateKeys(r *registry.ProcessRegistration) (err error) {
	switch {
	case r.Unique != nil && r.Debounce != nil:
		return invalid("debounce", "a process cannot have both a unique key and a debounce key: to keep debounced runs from overlapping, add a serial key")
	case Merges(r) && r.Parent != nil:
		return invalid("parent", "a child cannot have a unique or debounce key, because it could be merged into a process of another tree")
	case r.Unique != nil:
		err = validateName("unique.key", r.Unique.Key, registry.MaxKeyBytes)
	case r.Debounce != nil:
		err = validateDebounce(r.Debounce, r.Policy.TotalMs)
	}
	if err == nil && r.Serial != nil {
		err = validateName("serial.key", r.Serial.Key, registry.MaxKeyBytes)
	}
	return err
}

func validateDebounce(d *registry.DebounceKey, timeoutMs uint64) error {
	if err := validateName("debounce.key", d.Key, registry.MaxKeyBytes); err != nil {
		return err
	}
	if err := cmp.Or(validateDelay("debounce.period_ms", d.PeriodMs), validateDelay("debounce.max_wait_ms", d.MaxWaitMs)); err != nil {
		return err
	}
	switch maxWaitMs := MaxDebounceMs(d); {
	case d.PeriodMs == 0:
		return invalid("debounce.period_ms", "the debounce period must be at least a millisecond")
	case maxWaitMs < d.PeriodMs:
		return invalid("debounce.max_wait_ms", "the longest debounce wait, %d ms, is shorter than the period of %d ms", maxWaitMs, d.PeriodMs)
	case timeoutMs > 0 && timeoutMs <= maxWaitMs:
		return invalid("policy.total_ms", "the timeout of %d ms counts from the first submission, and could pass within the longest debounce wait of %d ms: raise the timeout or shorten that wait", timeoutMs, maxWaitMs)
	}
	return nil
}

// MaxDebounceMs returns the longest wait of a debounce key. The state machine uses it, so it changes
// only with a storage format.
func MaxDebounceMs(d *registry.DebounceKey) uint64 { return cmp.Or(d.MaxWaitMs, 10*d.PeriodMs) }

// KeysSize is the length of a registration's keys, plus an overhead for each.
func KeysSize(r *registry.ProcessRegistration, each int) (size int) {
	if r.Unique != nil {
		size += each + len(r.Unique.Key)
	}
	if r.Debounce != nil {
		size += each + len(r.Debounce.Key)
	}
	if r.Serial != nil {
		size += each + len(r.Serial.Key)
	}
	return size
}
