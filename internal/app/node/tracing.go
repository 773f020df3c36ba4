package node

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	grpccodes "google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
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

// isTraced excludes health checks, the probes of clients and routine node-to-node RPCs.
func isTraced(info *stats.RPCTagInfo) bool {
	if info.FullMethodName == pb.Registry_DurabilityTier_FullMethodName {
		return false
	}
	return strings.HasPrefix(info.FullMethodName, "/holdfast.") && !strings.HasPrefix(info.FullMethodName, "/"+pb.Node_ServiceDesc.ServiceName+"/")
}

func (t tracing) server() stats.Handler {
	if t.provider == nil {
		return nil
	}
	return rpcSpans{otelgrpc.NewServerHandler(t.options()...)}
}

// client traces calls forwarded to the leader.
func (t tracing) client() []grpc.DialOption {
	if t.provider == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithStatsHandler(rpcSpans{otelgrpc.NewClientHandler(t.options()...)})}
}

// rpcSpans adds error.type to the spans of otelgrpc. It also replaces an error's message, which may quote
// the request, with the name of its code.
type rpcSpans struct{ stats.Handler }

// tracedKey holds whether an RPC has a span. One that has none may be made under another's.
type tracedKey struct{}

// TagRPC implements stats.Handler.
func (h rpcSpans) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	return context.WithValue(h.Handler.TagRPC(ctx, info), tracedKey{}, isTraced(info))
}

// serverFaults are the codes that the conventions count as errors of a server. For a client, all are.
var serverFaults = []grpccodes.Code{
	grpccodes.Unknown, grpccodes.DeadlineExceeded, grpccodes.Unimplemented, grpccodes.Internal, grpccodes.Unavailable, grpccodes.DataLoss,
}

// HandleRPC implements stats.Handler.
func (h rpcSpans) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if end, ok := event.(*stats.End); ok && end.Error != nil && ctx.Value(tracedKey{}) == true {
		code, description := status.Code(end.Error), ""
		if end.Client || slices.Contains(serverFaults, code) {
			trace.SpanFromContext(ctx).SetAttributes(semconv.ErrorTypeKey.String(canonicalName(code)))
		}
		if failure, ours := wire.ErrorFromStatus(end.Error); ours {
			description = failure.Code.String()
		}
		redacted := *end
		redacted.Error, event = status.Error(code, description), &redacted
	}
	h.Handler.HandleRPC(ctx, event)
}

var wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)

// canonicalName spells a code as gRPC's specification does, such as NOT_FOUND.
func canonicalName(code grpccodes.Code) string {
	if code == grpccodes.Canceled {
		return "CANCELLED"
	}
	return strings.ToUpper(wordBoundary.ReplaceAllString(code.String(), "${1}_$2"))
}

// cluster is nil without a provider.
func (t tracing) cluster() trace.Tracer {
	if t.provider == nil {
		return nil
	}
	return t.provider.Tracer("github.com/holdfast-registry/holdfast/cluster")
}

// http creates a span for each request, by the semantic conventions for HTTP servers. It records
// neither the query, which may hold a stream token, nor a path that is not a route, which may be a
// mangled query.
func (t tracing) http(prefix string, handler http.Handler) http.Handler {
	if t.provider == nil {
		return handler
	}
	tracer := t.provider.Tracer("github.com/holdfast-registry/holdfast/transport/httpapi", trace.WithSchemaURL(semconv.SchemaURL))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, attributes := describeRequest(r, prefix)
		ctx := propagation.TraceContext{}.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
		ctx, span := tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(attributes...))
		response, aborted := &statusRecorder{ResponseWriter: w}, true
		defer func() {
			if response.status != 0 {
				span.SetAttributes(semconv.HTTPResponseStatusCode(response.status))
			}
			if failure := strconv.Itoa(response.status); aborted || response.status >= http.StatusInternalServerError {
				if aborted { // by a panic, which is also how a handler cuts a response short
					failure = "aborted"
				}
				span.SetAttributes(semconv.ErrorTypeKey.String(failure))
				span.SetStatus(codes.Error, "")
			}
			span.End()
		}()
		handler.ServeHTTP(response, r.WithContext(ctx))
		response.status, aborted = cmp.Or(response.status, http.StatusOK), false
	})
}

var (
	// plainRoutes are the routes that need not be in the catalog of calls.
	plainRoutes = []string{"FollowStream", httpapi.PublicPrefix + "FollowStream", "UploadValue", "ReadValue", path.Base(httpapi.OpenAPIPath)}
	httpMethods = []string{"CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"}
)

// describeRequest returns the name and the attributes of a request's span. No caller can invent a name.
func describeRequest(r *http.Request, prefix string) (name string, attributes []attribute.KeyValue) {
	add := func(more ...attribute.KeyValue) { attributes = append(attributes, more...) }
	if name = r.Method; slices.Contains(httpMethods, name) {
		add(semconv.HTTPRequestMethodKey.String(name))
	} else {
		name = "HTTP"
		add(semconv.HTTPRequestMethodOther, semconv.HTTPRequestMethodOriginal(untrusted(r.Method)))
	}
	if route := strings.TrimPrefix(r.URL.Path, prefix); wire.CallNamed[route] != nil || slices.Contains(plainRoutes, route) {
		name += " " + r.URL.Path
		add(semconv.HTTPRoute(r.URL.Path), semconv.URLPath(r.URL.Path))
	} else {
		add(semconv.URLPath(prefix + "REDACTED"))
	}
	scheme, version := "http", strconv.Itoa(r.ProtoMajor)
	if r.TLS != nil {
		scheme = "https"
	}
	if r.ProtoMajor == 1 {
		version += "." + strconv.Itoa(r.ProtoMinor)
	}
	add(semconv.URLScheme(scheme), semconv.NetworkProtocolVersion(version))
	if server := (url.URL{Host: r.Host}); server.Host != "" {
		add(semconv.ServerAddress(untrusted(server.Hostname())))
		if port, err := strconv.Atoi(server.Port()); err == nil {
			add(semconv.ServerPort(port))
		}
	}
	if peer, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		host := peer.Addr().String()
		add(semconv.ClientAddress(host), semconv.NetworkPeerAddress(host), semconv.NetworkPeerPort(int(peer.Port())))
	}
	if agent := r.UserAgent(); agent != "" {
		add(semconv.UserAgentOriginal(untrusted(agent)))
	}
	return name, attributes
}

// untrusted makes a caller's text fit for a span. Invalid UTF-8 would fail the export of its whole batch.
func untrusted(text string) string { return rules.CutText(strings.ToValidUTF8(text, "\uFFFD"), 256) }

// statusRecorder notes the status of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (s *statusRecorder) WriteHeader(status int) {
	if status >= http.StatusOK {
		s.status = cmp.Or(s.status, status)
	}
	s.ResponseWriter.WriteHeader(status)
}

// Unwrap lets an http.ResponseController flush and set deadlines.
func (s *statusRecorder) Unwrap() http.ResponseWriter { return s.ResponseWriter }
