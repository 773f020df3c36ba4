package work

import (
	"cmp"
	"context"
	"log/slog"
	"reflect"
	"sync"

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
	logLoss(field, value)
	return text, nil
}

// loggedLosses has the problems of each type that logLoss has reported.
var loggedLosses sync.Map

// logLoss warns of data that an argument loses. It is no error, because the handler may not need that data.
func logLoss(name string, value any) {
	lost := valuecheck.LossIn(reflect.ValueOf(value))
	if lost == nil {
		return
	}
	t := reflect.TypeOf(value)
	if _, logged := loggedLosses.LoadOrStore([3]any{name, t, lost.Problem}, true); !logged {
		slog.Warn("a value changes when it is stored: "+name+lost.At+" "+lost.Problem, "type", t.String(), "code", rules.WarningValueChanged)
	}
}
