package httpapi

import (
	"net/http/httptest"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

func TestRetryAfterIsRoundedUpToSeconds(t *testing.T) {
	for _, test := range []struct {
		code registry.Code
		ms   *uint64
		want string
	}{
		{registry.CodeOverloaded, new(uint64(50)), "1"},
		{registry.CodeOverloaded, new(uint64(2000)), "2"},
		{registry.CodeOverloaded, new(uint64(2001)), "3"},
		{registry.CodeNoLeader, nil, "1"},
		{registry.CodeQuotaExceeded, nil, ""},
		{registry.CodeOutcomeUnknown, nil, ""},
	} {
		response := httptest.NewRecorder()
		new(handler).refuse(response, wire.ErrorToStatus(registry.Errorf(test.code, registry.Fields{RetryAfterMs: test.ms}, "failed")))
		if got := response.Header().Get("Retry-After"); got != test.want {
			t.Errorf("%s has Retry-After %q, want %q", test.code, got, test.want)
		}
	}
}
