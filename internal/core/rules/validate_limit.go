package rules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// validateLimitKeys checks the keys that a process names. Spec A31.
func validateLimitKeys(keys []string) error {
	if len(keys) > registry.MaxLimitKeys {
		return tooLarge("limit_keys", "keys", registry.MaxLimitKeys, len(keys))
	}
	for i, key := range keys {
		field := fmt.Sprintf("limit_keys[%d]", i)
		if err := validateName(field, key, registry.MaxLimitKeyBytes); err != nil {
			return err
		}
		if strings.HasPrefix(key, registry.KindKeyPrefix) {
			return invalid(field, "%s is `%s`: the prefix `%s` is reserved for the key that every process has for its kind", field, key, registry.KindKeyPrefix)
		}
		if slices.Contains(keys[:i], key) {
			return invalid(field, "limit_keys has `%s` twice: name each key once", key)
		}
	}
	return nil
}

// ValidateLimitTarget checks the key or the prefix of a limit.
func ValidateLimitTarget(t registry.LimitTarget) error {
	const field = "target.key"
	if kind, ok := strings.CutPrefix(t.Key, registry.KindKeyPrefix); ok {
		return ValidateString(field, kind)
	}
	if t.Each && t.Key != "" && strings.HasPrefix(registry.KindKeyPrefix, t.Key) {
		return invalid(field, "the prefix `%s` would include the keys of all kinds: use a longer one, or `%s` if that is intended", t.Key, registry.KindKeyPrefix)
	}
	return validateName(field, t.Key, registry.MaxLimitKeyBytes)
}

// ValidateLimit checks the numbers of a limit.
func ValidateLimit(l registry.Limit) error {
	switch {
	case l.Starts > 0 && l.PerMs == 0:
		return invalid("limit.per_ms", "limit.per_ms is missing: specify the window in which %d starts are allowed", l.Starts)
	case l.Starts == 0 && l.PerMs > 0:
		return invalid("limit.starts", "limit.starts is 0: give at least 1, or pause the key to start nothing")
	case l.PerMs > registry.MaxRateMs:
		return overLimit("limit.per_ms", registry.MaxRateMs, l.PerMs)
	}
	return nil
}
