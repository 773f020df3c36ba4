package work

import (
	"context"
	"fmt"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestPrefetch_IsOffForOtherRegistries(t *testing.T) {
	b := newWorkbench(t)
	b.claims = func(request registry.ClaimNextRequest) {
		if request.Prefetch != 0 || request.Limit > 2 || request.WaitMs == 0 {
			t.Errorf("the request is %+v", request)
		}
	}
	for i := range 50 {
		b.register(fmt.Sprint(i), registry.Rerunnable)
	}
	b.start(b.worker(map[string]handler{"email": func(context.Context, *Run) (any, error) { return nil, nil }}, WithConcurrency(2)))
	b.await(50)
}
