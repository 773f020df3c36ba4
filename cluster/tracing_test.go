package cluster

import (
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestTracing_OnlyFailedProposalIsSpanError(t *testing.T) {
	failure := func(code registry.Code) error { return registry.Errorf(code, registry.Fields{}, "test") }
	for err, want := range map[error]codes.Code{nil: codes.Unset, failure(registry.CodeNotFound): codes.Unset, failure(registry.CodeOutcomeUnknown): codes.Error} {
		exporter, n := tracetest.NewInMemoryExporter(), &Node{env: new(env)}
		n.config.Tracer = sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter)).Tracer("test")
		_, end := n.traceProposal(t.Context())
		end(err)
		if exporter.GetSpans()[0].Status.Code != want {
			t.Errorf("after %v, the status is %v", err, exporter.GetSpans()[0].Status)
		}
	}
}

// TestTracing_NoAllocationWhenDisabled: every write goes through here.
func TestTracing_NoAllocationWhenDisabled(t *testing.T) {
	n := &Node{env: &env{}, replica: &replica{}}
	ctx := t.Context()
	if allocated := testing.AllocsPerRun(100, func() {
		traced, end := n.traceProposal(ctx)
		n.traceEntry(traced, n.replica.timesOf(1, started))
		end(nil)
	}); allocated != 0 {
		t.Errorf("%v allocations for each write", allocated)
	}
}
