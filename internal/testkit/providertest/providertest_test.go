package providertest

import (
	"errors"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func TestProvider_WindowSlidesAndAllowsSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Provider{Tokens: 100, Window: 10 * time.Second}
		for i, step := range []struct {
			after  time.Duration
			tokens uint64
			served bool
		}{
			{0, 60, true},
			{5 * time.Second, 40, true},
			{4*time.Second - 1, 1, false},
			{1, 61, false},
			{0, 60, true},
			{11 * time.Second, 40, true},
		} {
			time.Sleep(step.after)
			if served := p.Admit(step.tokens); served != step.served {
				t.Errorf("request %d: served is %v", i, served)
			}
		}
		if used := p.Utilization(); used != 0.5 {
			t.Errorf("the utilization is %v, want 100 tokens in two windows", used)
		}
	})
}

func TestCall_Reports429(t *testing.T) {
	server := httptest.NewServer(&Provider{Tokens: 100, Window: time.Hour})
	defer server.Close()
	for _, want := range []error{nil, ErrRateLimited} {
		if err := Call(t.Context(), server.Client(), server.URL, 60); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
