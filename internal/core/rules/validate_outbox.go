package rules

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

var outboxName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// ValidateOutboxName checks a name that also appears in metrics and commands.
func ValidateOutboxName(field, name string) error {
	if !outboxName.MatchString(name) {
		return invalid(field, "%s must have 1 to 64 letters, digits, dots, hyphens or underscores, and begin with a letter or digit", field)
	}
	return nil
}

// ValidateOutboxClaim checks the argument of AcquireOutbox.
func ValidateOutboxClaim(claim registry.OutboxClaim) error {
	if claim.TTLMs == 0 {
		return invalid("claim.ttl_ms", "claim.ttl_ms is 0: give the lease a duration")
	}
	return cmp.Or(ValidateOutboxName("claim.name", claim.Name), validateOutboxTTL("claim.ttl_ms", claim.TTLMs),
		ValidateID("claim.database_id", claim.DatabaseID), ValidateID("claim.holder", claim.Holder),
		ValidateString("claim.description", claim.Description), ValidateString("claim.cluster_id", claim.ClusterID))
}

// maxOutboxTTLMs bounds how long a dead relay blocks its standby.
const maxOutboxTTLMs = 60_000

func validateOutboxTTL(field string, ttlMs uint64) error {
	if ttlMs > maxOutboxTTLMs {
		return invalid(field, "%s is %d, and must be at most %d", field, ttlMs, maxOutboxTTLMs)
	}
	return nil
}

// MaxPredecessors is the number of keys that order a row: its job, serial, unique and debounce key.
const MaxPredecessors = 4

// ValidateOutboxDelivery checks all but the submits and signals, which are rejected one by one.
func ValidateOutboxDelivery(d registry.OutboxDelivery) error {
	if len(d.Rows) > registry.MaxOutboxRows {
		return tooLarge("delivery.rows", "rows", registry.MaxOutboxRows, len(d.Rows))
	}
	for i, row := range d.Rows {
		if err := ValidateID("delivery.rows.id", row.ID); err != nil {
			return err
		}
		if len(row.After) > MaxPredecessors || slices.ContainsFunc(row.After, func(earlier uint64) bool { return earlier >= uint64(i) }) {
			field := fmt.Sprintf("delivery.rows[%d].after", i)
			return invalid(field, "%s must have at most %d indexes of earlier rows", field, MaxPredecessors)
		}
	}
	return cmp.Or(ValidateOutboxName("delivery.name", d.Name), validateOutboxTTL("delivery.ttl_ms", d.TTLMs),
		ValidateString("delivery.backlog.problem", d.Backlog.Problem))
}
