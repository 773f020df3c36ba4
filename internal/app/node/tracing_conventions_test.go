package node_test

import (
	"bufio"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// describeSpan returns everything that a span says, with each attribute as " key=value ".
func describeSpan(span tracetest.SpanStub) string {
	text := fmt.Sprintf("%s %s %v %v ", span.Name, span.SpanKind, span.Status, span.Events)
	for _, kv := range span.Attributes {
		text += fmt.Sprintf("%s=%s ", kv.Key, kv.Value.String())
	}
	return text
}

func TestSpansFollowTheConventionsAndKeepSecrets(t *testing.T) {
	const secret = "s3cret"
	exporter := tracetest.NewInMemoryExporter()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))
	cluster := nodetest.StartWithFixedLeader(t, 3, func(c *node.Config) { c.Tracing, c.HTTPAddr = provider, "127.0.0.1:0" })
	leader := cluster.AwaitLeader()
	follower := (leader + 1) % 3
	if err := cluster.Nodes[follower].AwaitLeader(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := dialOnly(t, cluster.Peers[leader].Addr).RegisterProcess(t.Context(), registration("p")); err != nil {
		t.Fatal(err)
	}
	send := func(t *testing.T, method, path, body string) *http.Response {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), method, "http://"+cluster.Nodes[follower].HTTPAddr()+"/api/v1/"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		request.Header = http.Header{"Content-Type": {"application/json"}, "User-Agent": {"test\xff"}, "Referer": {"http://localhost/?token=" + secret}}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { response.Body.Close() })
		return response
	}
	// has waits for a span of a name and kind, and checks its status and some of its attributes.
	has := func(t *testing.T, name string, kind trace.SpanKind, status codes.Code, attributes string) {
		t.Helper()
		var span tracetest.SpanStub
		nodetest.Eventually(t, name+" is exported", func() error {
			spans := exporter.GetSpans()
			i := slices.IndexFunc(spans, func(s tracetest.SpanStub) bool { return s.Name == name && s.SpanKind == kind })
			if i < 0 {
				return fmt.Errorf("%d spans have other names", len(spans))
			}
			span = spans[i]
			return nil
		})
		got := describeSpan(span)
		lacks := slices.ContainsFunc(strings.Fields(attributes), func(want string) bool { return !strings.Contains(got, " "+want+" ") })
		if lacks || span.Status.Code != status || strings.Contains(got, "error.type") != (status == codes.Error) {
			t.Errorf("got %s, want %v and %s", got, status, attributes)
		}
	}
	step := func(name string, test func(t *testing.T)) {
		t.Run(name, func(t *testing.T) {
			exporter.Reset()
			test(t)
			for _, span := range exporter.GetSpans() {
				if got := describeSpan(span); strings.Contains(got, secret) || strings.Contains(got, "token") || !utf8.ValidString(got) {
					t.Errorf("a span says %q", got)
				}
			}
		})
	}

	step("a call", func(t *testing.T) {
		send(t, "POST", "GetProcess?token="+secret, `{"process_id":"p"}`)
		has(t, "POST /api/v1/GetProcess", trace.SpanKindServer, codes.Unset, "http.request.method=POST http.route=/api/v1/GetProcess url.path=/api/v1/GetProcess "+
			"url.scheme=http http.response.status_code=200 server.address=127.0.0.1 client.address=127.0.0.1 network.protocol.version=1.1 user_agent.original=test\uFFFD")
	})
	step("a rejection is an error only of the client", func(t *testing.T) {
		const call = "holdfast.v1.Registry/GetProcess"
		send(t, "POST", "GetProcess", `{"process_id":"`+secret+`"}`)
		has(t, "POST /api/v1/GetProcess", trace.SpanKindServer, codes.Unset, "http.response.status_code=404")
		has(t, call, trace.SpanKindClient, codes.Error, "rpc.system.name=grpc rpc.method="+call+" error.type=NOT_FOUND")
		has(t, call, trace.SpanKindServer, codes.Unset, "rpc.system.name=grpc rpc.method="+call)
	})
	step("a route with a token", func(t *testing.T) {
		send(t, "GET", "FollowStream?job_id=none&stream=s&token="+secret, "").Body.Close()
		has(t, "GET /api/v1/FollowStream", trace.SpanKindServer, codes.Unset, "url.path=/api/v1/FollowStream")
	})
	step("callers cannot invent names", func(t *testing.T) {
		send(t, "GET", "FollowStream&token="+secret, "")
		has(t, "GET", trace.SpanKindServer, codes.Unset, "url.path=/api/v1/REDACTED http.response.status_code=404")
		send(t, "BREW", "GetProcess", "")
		has(t, "HTTP /api/v1/GetProcess", trace.SpanKindServer, codes.Unset, "http.request.method=_OTHER http.request.method_original=BREW")
	})
	step("events are still flushed", func(t *testing.T) {
		response := send(t, "POST", "WatchEvents", `{"process_id":"p"}`)
		if _, err := bufio.NewReader(response.Body).ReadString('\n'); err != nil {
			t.Error(err)
		}
		response.Body.Close()
		has(t, "POST /api/v1/WatchEvents", trace.SpanKindServer, codes.Unset, "http.response.status_code=200")
	})
}
