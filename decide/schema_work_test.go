package decide

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

func TestTheOperationsOfABatchCostNoMoreThanOneCall(t *testing.T) {
	slowtest.Mark(t)
	r, _ := newTestRegistry(t)
	mustRegister(t, r, job("p", `{"items":{"type":"integer"}}`, registry.EventSemanticsSpec{}))
	note := operation.AppendEvent{ProcessID: "p", Request: appendNote("["+repeated(500_000, "1")+"]", "")}
	if _, err := r.Batch(t.Context(), []registry.Operation{note}); err != nil {
		t.Fatal(err)
	}
	_, err := r.Batch(t.Context(), slices.Repeat([]registry.Operation{note}, 16))
	if refusal := wantCode(t, err, registry.CodeBatchRefused); refusal.Fields.OperationCode != "TooLarge" || refusal.Fields.Field != "steps" {
		t.Errorf("%+v", refusal.Fields)
	}
}

func TestACheckEndsWithItsCall(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := newSchemaCache().check(registry.JSON(doubling(60)), registry.JSON(`"x"`), rules.NewWork(ctx))
	if !errors.Is(err, registry.ErrOverloaded) {
		t.Errorf("%v", err)
	}
}

// repeated joins copies of an item, in which N is their number, up to a size.
func repeated(size int, item string) string {
	var b strings.Builder
	for i := 0; b.Len()+len(item)+8 < size; i++ {
		b.WriteString(strings.ReplaceAll(item, "N", fmt.Sprint(i)) + ",")
	}
	return strings.TrimSuffix(b.String(), ",")
}
