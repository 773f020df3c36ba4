package retry

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestPromptly_RemembersAnUnknownOutcome(t *testing.T) {
	codes := []registry.Code{registry.CodeOutcomeUnknown, registry.CodeNoLeader}
	err := Promptly(t.Context(), time.Hour, func(ctx context.Context) error {
		failed := registry.Errorf(codes[0], registry.Fields{}, "injected")
		codes = codes[1:]
		for len(codes) > 0 && !Vetoed(ctx, failed) {
			// A client would try again.
		}
		return failed
	})
	if len(codes) > 0 || registry.CodeOf(err) != registry.CodeOutcomeUnknown {
		t.Errorf("%d calls are missing, and the error is %v", len(codes), err)
	}
}
