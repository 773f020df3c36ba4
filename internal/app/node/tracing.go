package node

import (
	"net/http"
	"strings"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/holdfast-registry/holdfast/transport/pb"
)

// tracing creates OpenTelemetry spans for calls. Without a provider it adds no overhead.
type tracing struct{ provider trace.TracerProvider }

func (t tracing) options() []otelgrpc.Option {
	return []otelgrpc.Option{
		otelgrpc.WithTracerProvider(t.provider),
		otelgrpc.WithPropagators(propagation.TraceContext{}),
		otelgrpc.WithFilter(isTraced),
	}
}

// isTraced excludes health checks and routine node-to-node RPCs.
func isTraced(info *stats.RPCTagInfo) bool {
	return strings.HasPrefix(info.FullMethodName, "/holdfast.") && !strings.HasPrefix(info.FullMethodName, "/"+pb.Node_ServiceDesc.ServiceName+"/")
}

func (t tracing) server() stats.Handler {
	if t.provider == nil {
		return nil
	}
	return otelgrpc.NewServerHandler(t.options()...)
}

// client traces calls forwarded to the leader.
func (t tracing) client() []grpc.DialOption {
	if t.provider == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithStatsHandler(otelgrpc.NewClientHandler(t.options()...))}
}

// cluster is nil without a provider.
func (t tracing) cluster() trace.Tracer {
	if t.provider == nil {
		return nil
	}
	return t.provider.Tracer("github.com/holdfast-registry/holdfast/cluster")
}

// http creates a span for each request, named after its method.
func (t tracing) http(prefix string, handler http.Handler) http.Handler {
	if t.provider == nil {
		return handler
	}
	tracer := t.provider.Tracer("github.com/holdfast-registry/holdfast/transport/httpapi")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
		ctx, span := tracer.Start(ctx, "HTTP "+strings.TrimPrefix(r.URL.Path, prefix), trace.WithSpanKind(trace.SpanKindServer))
		defer span.End()
		handler.ServeHTTP(w, r.WithContext(ctx))
	})
}
