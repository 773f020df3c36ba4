package node

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	grpccodes "google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
)

func TestAServersFailuresAreErrorsOfItsSpans(t *testing.T) {
	overHTTP := func(handler http.HandlerFunc) func(tracing) {
		return func(traces tracing) {
			defer func() { _ = recover() }()
			traces.http("/", handler).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/ReadValue", nil))
		}
	}
	for errorType, serve := range map[string]func(tracing){
		"503":     overHTTP(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }),
		"aborted": overHTTP(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }),
		"DEADLINE_EXCEEDED": func(traces tracing) {
			handler := traces.server()
			ctx := handler.TagRPC(t.Context(), &stats.RPCTagInfo{FullMethodName: "/holdfast.v1.Registry/GetProcess"})
			handler.HandleRPC(ctx, &stats.End{Error: status.Error(grpccodes.DeadlineExceeded, "a quote from the request")})
		},
	} {
		exporter := tracetest.NewInMemoryExporter()
		serve(tracing{sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))})
		spans := exporter.GetSpans()
		if len(spans) != 1 || spans[0].Status != (sdktrace.Status{Code: codes.Error}) || !slices.Contains(spans[0].Attributes, semconv.ErrorTypeKey.String(errorType)) {
			t.Errorf("want one span with the error %s, got %+v", errorType, spans)
		}
	}
}
