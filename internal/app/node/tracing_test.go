package node_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/trace"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/app/tracing"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

// receiver is a collector of traces.
type receiver struct {
	collector.UnimplementedTraceServiceServer
	mu sync.Mutex
	// spans are by trace and id.
	spans map[string]map[string]receivedSpan
}

type receivedSpan struct{ name, of, parent string }

// Export implements the collector's service.
func (r *receiver) Export(_ context.Context, request *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, resource := range request.GetResourceSpans() {
		of := ""
		for _, attribute := range resource.GetResource().GetAttributes() {
			if attribute.GetKey() == "service.instance.id" {
				of = attribute.GetValue().GetStringValue()
			}
		}
		for _, scope := range resource.GetScopeSpans() {
			for _, span := range scope.GetSpans() {
				trace := hex.EncodeToString(span.GetTraceId())
				if r.spans[trace] == nil {
					r.spans[trace] = make(map[string]receivedSpan)
				}
				r.spans[trace][hex.EncodeToString(span.GetSpanId())] = receivedSpan{span.GetName(), of, hex.EncodeToString(span.GetParentSpanId())}
			}
		}
	}
	return &collector.ExportTraceServiceResponse{}, nil
}

// paths returns the spans of each trace with what they are part of: "n1 a > n2 b".
func (r *receiver) paths() (all [][]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, spans := range r.spans {
		var paths []string
		for id := range spans {
			path := ""
			for s, ok := spans[id]; ok; s, ok = spans[s.parent] {
				path = strings.TrimSuffix(s.of+" "+s.name+" > "+path, " > ")
			}
			paths = append(paths, path)
		}
		all = append(all, paths)
	}
	return all
}

// TestOneTraceShowsTheWayOfAWrite sends traces by the standard variables to a
// receiver of their protocol.
func TestOneTraceShowsTheWayOfAWrite(t *testing.T) {
	r := &receiver{spans: make(map[string]map[string]receivedSpan)}
	server := grpc.NewServer()
	collector.RegisterTraceServiceServer(server, r)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://"+listener.Addr().String())
	t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "50")

	open := func(id string) *trace.TracerProvider {
		provider := tracing.Open(t.Context(), id, "test", slog.New(slog.DiscardHandler))
		if provider == nil {
			t.Fatal("tracing is disabled")
		}
		t.Cleanup(func() { provider.Shutdown(context.Background()) })
		return provider
	}
	cluster := nodetest.StartWithFixedLeader(t, 3, func(c *node.Config) {
		c.Tracing, c.HTTPAddr = open(c.ID), "127.0.0.1:0"
	})
	leader := cluster.AwaitLeader()
	follower := (leader + 1) % 3
	if err := cluster.Nodes[follower].AwaitLeader(t.Context()); err != nil {
		t.Fatal(err)
	}
	handler := otelgrpc.NewClientHandler(otelgrpc.WithTracerProvider(open("worker")), otelgrpc.WithPropagators(propagation.TraceContext{}))
	c := dialOnly(t, cluster.Peers[follower].Addr, client.WithDialOptions(grpc.WithStatsHandler(handler)))
	if _, err := c.RegisterProcess(t.Context(), registration("p")); err != nil {
		t.Fatal(err)
	}

	const call = "holdfast.v1.Registry/RegisterProcess"
	f, l := cluster.Peers[follower].ID, cluster.Peers[leader].ID
	way := fmt.Sprintf("worker %s > %s %s > %s %s > %s %s > %s propose", call, f, call, f, call, l, call, l)
	sees := func(want ...string) func() error {
		return func() error {
			all := r.paths()
			for _, paths := range all {
				if !slices.ContainsFunc(want, func(path string) bool { return !slices.Contains(paths, path) }) {
					return nil
				}
			}
			return errors.New("received is " + fmt.Sprintf("%q", all))
		}
	}
	nodetest.Eventually(t, "one trace has the whole way", sees(way+" > "+l+" commit", way+" > "+l+" apply"))

	t.Run("a call by HTTP is traced too", func(t *testing.T) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+cluster.Nodes[follower].HTTPAddr()+"/api/v1/GetProcess", strings.NewReader(`{"process_id":"p"}`))
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Content-Type", "application/json")
		response, err := http.DefaultClient.Do(request)
		if err != nil || response.StatusCode != http.StatusOK {
			t.Fatal(response, err)
		}
		response.Body.Close()
		const read = "holdfast.v1.Registry/GetProcess"
		nodetest.Eventually(t, "a trace begins with the request", sees(fmt.Sprintf("%s POST /api/v1/GetProcess > %s %s > %s %s", f, f, read, l, read)))
	})
	t.Run("what nodes ask each other is not", func(t *testing.T) {
		if all := fmt.Sprint(r.paths()); strings.Contains(all, "v1.Node/") {
			t.Errorf("received is %s", all)
		}
	})
}
