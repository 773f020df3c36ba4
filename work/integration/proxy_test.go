package integration_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const proxyLimit = 100 << 10

// dialThroughProxy connects through an HTTP/2 proxy that limits the requests of all calls but streams.
func dialThroughProxy(t *testing.T, addr string) *client.Client {
	h2c := new(http.Protocols)
	h2c.SetUnencryptedHTTP2(true)
	upstream := &http.Transport{Protocols: h2c}
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: addr})
	forward.Transport, forward.FlushInterval = upstream, -1
	forward.ErrorLog = log.New(io.Discard, "", 0)
	forward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/holdfast.v1.Registry/") {
			body, _ := io.ReadAll(r.Body)
			if len(body) > proxyLimit {
				http.Error(w, "too large", http.StatusRequestEntityTooLarge)
				return
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		forward.ServeHTTP(w, r)
	}))
	proxy.Config.Protocols = h2c
	proxy.Start()
	// The client would otherwise learn the leader's own address.
	dialer := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", proxy.Listener.Addr().String())
	})
	c, err := client.Dial([]string{addr}, client.WithRetryTimeout(nodetest.Patience), client.WithDialOptions(dialer))
	check(t, err)
	t.Cleanup(func() {
		_ = c.Close()
		proxy.Close()
		upstream.CloseIdleConnections()
	})
	return c
}

func TestProxy_ThatLimitsRequests(t *testing.T) {
	nodes := nodetest.Start(t, 1, nil)
	c, large := dialThroughProxy(t, nodes.Addrs()[0]), strings.Repeat("x", 2*proxyLimit)
	startWorker(t, c, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		switch run.ID() {
		case "step":
			_, err := work.Do(ctx, run, "render", func(context.Context) (string, error) { return large, nil })
			return nil, err
		case "children":
			for i := range 8 {
				work.Spawn[any](ctx, run, fmt.Sprint(i), "other", large[:proxyLimit/2], work.Detached())
			}
			return nil, nil
		}
		return large, nil
	})

	_, err := work.Submit(t.Context(), c, "email", large)
	if registry.CodeOf(err) != registry.CodeTooLarge || !registry.IsDefinite(err) {
		t.Errorf("a large input: got %v, want a definite TooLarge", err)
	}
	for id, failures := range map[string]uint64{"step": 2, "result": 2, "once": 0} {
		disposition := registry.Rerunnable
		if id == "once" {
			disposition = registry.OwnerBound
		}
		registerWork(t, c, id, disposition, work.Attempts(2), work.Backoff(1, 1))
		job := awaitState(t, c, id, registry.StateFailed)
		if output := job.Status.AwaitOutput; output.Code != work.FailureRequestTooLarge || job.Runs.Failures != failures {
			t.Errorf("%s has %d failures and %+v", id, job.Runs.Failures, output)
		}
	}
	registerWork(t, c, "children", registry.Rerunnable, work.Attempts(1))
	awaitState(t, c, "children", registry.StateCompleted)
}
