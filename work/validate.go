package work

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// present rejects a nil context or a nil required argument.
func present(ctx context.Context, field string, value any) error {
	return cmp.Or(rules.ValidateContext(ctx), rules.ValidatePresent(field, value))
}

// encode marshals an argument as JSON. It rejects invalid UTF-8, which encoding/json would replace
// with U+FFFD, so that two different values could become equal.
func encode(field string, value any) (registry.JSON, error) {
	text, err := journal.Marshal(value)
	if err != nil {
		return nil, invalid(field, "cannot encode %s as JSON: %v", field, err)
	}
	if at := valuecheck.BadTextIn(value, text, field); at != "" {
		return nil, invalid(at, "%s is not valid UTF-8: use []byte for binary data", at)
	}
	return text, nil
}

// encodeWhole is encode for a value whose reader needs all its data.
func encodeWhole(field string, value any) (registry.JSON, error) {
	text, err := encode(field, value)
	if err != nil {
		return nil, err
	}
	return text, checkLoss(field, value)
}

// checkLoss takes a value that encode has accepted.
func checkLoss(field string, value any) error {
	if lost := valuecheck.LossOf(field, value); lost != nil {
		return invalid(field, "%s", lost.What)
	}
	return nil
}
