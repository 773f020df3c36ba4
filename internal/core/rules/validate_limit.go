package rules

import (
	"cmp"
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
	return cmp.Or(validateUnitRates(l.UnitRates, l.KeepOtherUnits), validatePausableBy(l.PausableBy))
}

func validateUnitRates(list *registry.UnitRates, mayRemove bool) error {
	const field = "limit.unit_rates"
	if list == nil {
		return nil
	}
	var amounts []registry.Amount
	for _, rate := range list.Rates {
		amounts = append(amounts, registry.Amount{Unit: rate.Unit, Value: rate.Amount})
		if rate.Amount == 0 && mayRemove {
			continue
		}
		if rate.Amount == 0 || rate.PerMs == 0 {
			return invalid(field, "%s needs an amount and a window of at least 1 for each unit: pause the key to start nothing", field)
		}
		if rate.PerMs > registry.MaxRateMs {
			return overLimit(field+".per_ms", registry.MaxRateMs, rate.PerMs)
		}
	}
	return ValidateAmounts(field, amounts)
}

func validatePausableBy(list *registry.KindList) error {
	const field = "limit.pausable_by"
	if list == nil {
		return nil
	}
	if len(list.Kinds) > registry.MaxClaimKinds {
		return tooLarge(field, "kinds", registry.MaxClaimKinds, len(list.Kinds))
	}
	for _, kind := range list.Kinds {
		if err := validateName(field, kind, registry.MaxLimitKeyBytes); err != nil {
			return err
		}
	}
	return nil
}

// ValidatePermitRequest checks the keys and the estimate of a step.
func ValidatePermitRequest(r *registry.PermitRequest) error {
	if r.Run == 0 {
		return invalid("run", "run is 0: number the requests of a lease from 1")
	}
	if r.Path == "" {
		return invalid("path", "path is empty: it names the step")
	}
	return cmp.Or(validateText("path", r.Path, registry.MaxReplayKeyBytes), validateLimitKeys(r.LimitKeys), ValidateAmounts("estimate", r.Estimate))
}

// ValidatePermitWait checks how long a call waits for permits.
func ValidatePermitWait(waitMs uint64) error {
	if waitMs > registry.MaxPermitWaitMs {
		return overLimit("wait_ms", registry.MaxPermitWaitMs, waitMs)
	}
	return nil
}
