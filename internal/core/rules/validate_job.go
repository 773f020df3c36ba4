package rules

import (
	"cmp"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

func ValidateClaimNext(r registry.ClaimNextRequest) error {
	if err := cmp.Or(ValidateOwner("owner", r.Owner), ValidateTTL(r.TTLMs)); err != nil {
		return err
	}
	switch {
	case r.TTLMs == 0:
		return invalid("ttl_ms", "ttl_ms is 0: the lease would expire at once, and the next caller would get the same process; give at least 1")
	case r.Limit < 1:
		return invalid("limit", "limit is %d: ask for at least 1 process", r.Limit)
	case r.Limit > registry.MaxClaims:
		return overLimit("limit", registry.MaxClaims, uint64(r.Limit))
	case r.WaitMs > registry.MaxClaimWaitMs:
		return overLimit("wait_ms", registry.MaxClaimWaitMs, r.WaitMs)
	case r.Prefetch < 0 || r.Prefetch > r.Limit:
		return invalid("prefetch", "prefetch is %d: it is a part of the limit, from 0 to %d", r.Prefetch, r.Limit)
	case r.Prefetch > 0 && r.WaitMs > 0:
		return invalid("prefetch", "a claim that waits cannot prefetch, or it would take work from idle workers: omit prefetch or wait_ms")
	case len(r.Kinds) > registry.MaxClaimKinds:
		return tooLarge("kinds", "kinds", registry.MaxClaimKinds, len(r.Kinds))
	}
	for i, kind := range r.Kinds {
		if err := ValidateString(fmt.Sprintf("kinds[%d]", i), kind); err != nil {
			return err
		}
	}
	return cmp.Or(ValidateHandlerVersions("handler_versions", r.HandlerVersions, r.Kinds), ValidateWorkflows("workflows", r.Workflows, r.Kinds),
		ValidateLanguage("language", r.Language))
}

// The limits on the lists in a request of the job API.
const (
	MaxSubmitted   = 1000   // jobs
	MaxAwaited     = 64     // jobs, few because a client resends the unfinished ones after each response
	MaxLeases      = 1000   // in a heartbeat
	MaxHolders     = 1000   // in a request or response of ReclaimJobs
	MaxAttempts    = 256    // that advance or finish
	MaxRecords     = 1000   // of one attempt
	MaxInputs      = 90     // of one write of a workflow, which has to fit into a batch
	MaxCallTexts   = 101    // of one write of a workflow
	MaxWaits       = 25_000 // of one attempt
	MaxTraceEvents = 1000   // of one attempt
	MaxDeclared    = 256    // schedules
)

// ValidateCount checks the number of items in a request's list.
func ValidateCount(field string, count, most int) error {
	if count > most {
		return tooLarge(field, field, most, count)
	}
	if count == 0 {
		return invalid(field, "%s is empty: give at least one", field)
	}
	return nil
}

// ValidateRetry checks the options for releasing a process for a retry.
func ValidateRetry(r registry.Retry) error {
	if r.Unstarted && r != (registry.Retry{Unstarted: true}) {
		return invalid("unstarted", "a process that was not started has neither a failure nor a delay: omit those, or unstarted")
	}
	if r.Uncounted && r.Failure == nil {
		return invalid("uncounted", "only a failure can be uncounted: give one, or omit uncounted")
	}
	if err := ValidateMoment("not_before", r.NotBefore); err != nil || r.Failure == nil {
		return err
	}
	if r.Failure.Code == "" {
		return invalid("failure.code", "failure.code is empty: use a short identifier, such as `unavailable`")
	}
	return validateStrings(text{"failure.code", r.Failure.Code}, text{"failure.message", r.Failure.Message})
}

// ValidateMoment checks a future time; the zero value means none.
func ValidateMoment(field string, m registry.Moment) error {
	if m.AfterMs > 0 && m.AtMs > 0 {
		return invalid(field, "%s has after_ms and at_ms: give one of them", field)
	}
	return validateDelay(field+".after_ms", m.AfterMs)
}

func validateDelay(field string, ms uint64) error {
	if ms > registry.MaxDelayMs {
		return overLimit(field, registry.MaxDelayMs, ms)
	}
	return nil
}

// ValidatePolicy checks a policy.
func ValidatePolicy(p registry.ProcessPolicy) error {
	if p.Priority > registry.MaxPriority {
		return overLimit("policy.priority", registry.MaxPriority, uint64(p.Priority))
	}
	if factor := p.Backoff.FactorPercent; factor != 0 && factor < 100 || factor > registry.MaxBackoffPercent {
		return invalid("policy.backoff.factor_percent", "policy.backoff.factor_percent is %d: give 100 to %d, or 0 for 200", factor, registry.MaxBackoffPercent)
	}
	if err := cmp.Or(validateDelay("policy.backoff.first_ms", p.Backoff.FirstMs), validateDelay("policy.backoff.longest_ms", p.Backoff.LongestMs),
		validateDelay("policy.attempt_ms", p.AttemptMs), validateDelay("policy.total_ms", p.TotalMs), validateDelay("policy.cleanup_ms", p.CleanupMs),
		validateLabels("policy.labels", p.Labels)); err != nil {
		return err
	}
	for i := range p.Labels {
		if i > 0 && p.Labels[i-1].Key >= p.Labels[i].Key {
			return invalid("policy.labels", "policy.labels are not in ascending order: `%s` comes before `%s`", p.Labels[i-1].Key, p.Labels[i].Key)
		}
	}
	return nil
}

func validateLabels(field string, labels []registry.Label) error {
	if len(labels) > registry.MaxLabels {
		return tooLarge(field, "labels", registry.MaxLabels, len(labels))
	}
	for _, label := range labels {
		if err := cmp.Or(validateName(field+".key", label.Key, registry.MaxLabelBytes), validateText(field+".value", label.Value, registry.MaxLabelBytes)); err != nil {
			return err
		}
	}
	return nil
}

// ValidateUpdate checks an update of a process. It does not compile payload
// schemas.
func ValidateUpdate(processID string, c registry.ProcessUpdate) error {
	if err := ValidateID(fieldProcessID, processID); err != nil {
		return err
	}
	changesRecord := c.Policy != nil || c.NotBefore != nil || len(c.EventTypes) > 0 || c.LimitKeys != nil || c.Lenient
	switch {
	case c.Suspension != nil && (changesRecord || c.IfPolicy != nil):
		return invalid("suspension", "suspension applies only under a condition, so it excludes other changes: send them separately")
	case c.Suspension != nil:
		return validateSuspension(c.Suspension)
	case !changesRecord:
		return invalid("update", "the update is empty: give a policy, a not_before, event types, limit keys, lenient or a suspension")
	}
	if c.LimitKeys != nil {
		if err := validateLimitKeys(c.LimitKeys.Keys); err != nil {
			return err
		}
	}
	for _, policy := range []*registry.ProcessPolicy{c.Policy, c.IfPolicy} {
		if policy == nil {
			continue
		}
		if err := ValidatePolicy(*policy); err != nil {
			return err
		}
	}
	if c.NotBefore != nil {
		if err := ValidateMoment("not_before", *c.NotBefore); err != nil {
			return err
		}
	}
	return validateEventTypes(processID, c.EventTypes)
}

func validateSuspension(u *registry.SuspensionUpdate) error {
	if u.FencingToken == 0 {
		return invalid("suspension.fencing_token", "suspension.fencing_token is 0: give that of the lease that suspended the job")
	}
	if u.Late == nil {
		return nil
	}
	return cmp.Or(validateText("suspension.late.path", u.Late.Path, registry.MaxReplayKeyBytes), validateDelay("suspension.late.at_ms", u.Late.AtMs))
}

// ValidateParking checks the wait condition of a suspended process.
func ValidateParking(p registry.Parking) error {
	if len(p.EventTypes) == 0 && p.Until == (registry.Moment{}) && p.ProcessID == "" && len(p.Children) == 0 && !p.Permits {
		return invalid("parking", "parking has no condition to wait for: specify event types, a time, a process, children or permits")
	}
	if err := validateChildWaits(p.Children); err != nil {
		return err
	}
	if len(p.EventTypes) > registry.MaxParkedEventTypes {
		return tooLarge("parking.event_types", "entries", registry.MaxParkedEventTypes, len(p.EventTypes))
	}
	for i, name := range p.EventTypes {
		if err := validateName(fmt.Sprintf("parking.event_types[%d]", i), name, registry.MaxStringBytes); err != nil {
			return err
		}
	}
	err := cmp.Or(validateParkedNames("parking.signals", p.Signals), validateParkedNames("parking.questions", p.Questions), ValidateMoment("parking.until", p.Until))
	if err != nil || p.ProcessID == "" {
		return err
	}
	return ValidateID("parking.process_id", p.ProcessID)
}

func validateParkedNames(field string, names []string) error {
	if len(names) > registry.MaxParkedNames {
		return tooLarge(field, "entries", registry.MaxParkedNames, len(names))
	}
	for i, name := range names {
		if err := validateText(fmt.Sprintf("%s[%d]", field, i), name, registry.MaxParkedNameBytes); err != nil {
			return err
		}
	}
	return nil
}
