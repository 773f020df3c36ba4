package node

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/holdfast-registry/holdfast/internal/app/console"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
)

// newMetrics avoids Prometheus's global registry, because one process may run several nodes.
func (n *Node) newMetrics() *prometheus.Registry {
	ready := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_ready", Help: "1 if linearizable reads through this node succeed, as reported by the health service; otherwise 0.",
	}, func() float64 {
		if n.running.Err() == nil && n.ready.Load() {
			return 1
		}
		return 0
	})
	info := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_node_info", Help: "Always 1, labeled with the node's ID and version.",
		ConstLabels: prometheus.Labels{"node": n.config.ID, "version": n.config.Version},
	}, func() float64 { return 1 })
	certificate := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_certificate_end_timestamp_seconds", Help: "Unix time at which the node's certificate or its CA expires, or 0 without a certificate.",
	}, func() float64 {
		if n.certificates == nil {
			return 0
		}
		return float64(n.certificates.Expires().Unix())
	})
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(n.Node, certificate, n.calls, ready, info,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return metrics
}

// Metrics returns the registry behind /metrics. It can be registered with another Prometheus
// registry.
func (n *Node) Metrics() *prometheus.Registry { return n.metrics }

func (n *Node) serveHTTP(ctx context.Context) error {
	if n.config.HTTPAddr == "" {
		return nil
	}
	socket, err := new(net.ListenConfig).Listen(ctx, "tcp", n.config.HTTPAddr)
	if err != nil {
		return fmt.Errorf("node %s: HTTP: %w", n.config.ID, err)
	}
	n.httpAddr = socket.Addr().String()
	// The pprof handlers extend the write timeout by their own duration.
	n.http = &http.Server{Handler: n.handler(), ErrorLog: log.New(httpLog{n.logger}, "", 0), ReadHeaderTimeout: 5 * time.Second, WriteTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	socket = n.listener.HTTP(n.http, socket)
	if n.certificates != nil {
		socket = tls.NewListener(socket, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return transport.ClientTLS(n.certificates, "http/1.1"), nil
		}})
	}
	n.serving.Go(func() {
		if err := n.http.Serve(socket); err != nil && !errors.Is(err, http.ErrServerClosed) {
			n.logger.Error("HTTP server failed", "error", err)
		}
	})
	return nil
}

// httpLog routes net/http's error log to the node's logger.
type httpLog struct{ logger *slog.Logger }

func (l httpLog) Write(line []byte) (int, error) {
	level := slog.LevelWarn
	if bytes.HasPrefix(line, []byte("http: TLS handshake error")) {
		level = slog.LevelDebug // misconfigured clients retry many times a second
	}
	l.logger.Log(context.Background(), level, "HTTP server error", "line", string(bytes.TrimSpace(line)))
	return len(line), nil
}

// The roles that may read a node's own endpoints, the narrowest first.
var (
	monitoringRoles = []registry.Role{registry.RoleMonitor, registry.RoleObserver, registry.RoleOperator}
	profilingRoles  = []registry.Role{registry.RoleOperator}
)

func (n *Node) handler() http.Handler {
	mux := http.NewServeMux()
	api := tracing{n.config.Tracing}.http(httpapi.Prefix, httpapi.NewWithStreamOrigins(n.public, n.config.StreamOrigins))
	mux.Handle(httpapi.Prefix, api)
	mux.Handle(console.JournalPrefix, console.JournalHandler(api))
	mux.Handle(console.CallerPath, readOnly(http.HandlerFunc(n.serveCaller)))
	mux.Handle(console.Prefix, readOnly(console.Handler()))
	mux.Handle("/{$}", readOnly(http.RedirectHandler(console.Prefix, http.StatusFound)))
	metrics := promhttp.HandlerFor(n.metrics, promhttp.HandlerOpts{})
	mux.Handle("/metrics", readOnly(n.only(monitoringRoles, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Accept, Accept-Encoding")
		metrics.ServeHTTP(w, r)
	}))))
	if n.config.Profiles != nil {
		// "go tool pprof" looks up symbols with POST.
		mux.Handle("/debug/pprof/", readOnly(n.only(profilingRoles, n.config.Profiles), http.MethodPost))
	}
	// Probes and proxies send any host name, and DNS rebinding gains nothing at their routes.
	anyHost := http.NewServeMux()
	anyHost.Handle("/healthz", readOnly(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })))
	anyHost.Handle("/readyz", readOnly(http.HandlerFunc(n.serveReady)))
	anyHost.Handle(httpapi.PublicPrefix, api)
	anyHost.Handle("/", httpapi.CheckHost(mux, n.hostNames()))
	return anyHost
}

// hostNames returns the names, some with a port, under which callers may know this node.
func (n *Node) hostNames() []string {
	advertised, _ := advertisedAddr(n.config) // Start has checked it
	machine, _ := os.Hostname()
	return append([]string{advertised, n.config.Addr, n.config.HTTPAddr, machine}, n.config.HTTPHosts...)
}

func (n *Node) serveReady(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), readyTimeout)
	defer cancel()
	if err := n.checkReady(ctx); err != nil {
		reason := "not ready"
		if n.mayRead(r, monitoringRoles) == nil {
			reason += ": " + err.Error()
		}
		unavailable(w, reason)
		return
	}
	fmt.Fprintln(w, "ready")
}

func unavailable(w http.ResponseWriter, reason string) {
	w.Header().Set("Retry-After", "1")
	http.Error(w, reason, http.StatusServiceUnavailable)
}

// readOnly passes GET, HEAD and any further methods to handler, and responds to OPTIONS itself,
// which the method patterns of http.ServeMux would reject. Responses are not cacheable unless
// handler says so.
func readOnly(handler http.Handler, further ...string) http.Handler {
	allowed := append([]string{http.MethodGet, http.MethodHead, http.MethodOptions}, further...)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		switch {
		case r.Method == http.MethodOptions:
			w.Header().Set("Allow", strings.Join(allowed, ", "))
			w.WriteHeader(http.StatusNoContent)
		case !slices.Contains(allowed, r.Method):
			w.Header().Set("Allow", strings.Join(allowed, ", "))
			http.Error(w, "method not allowed: use GET", http.StatusMethodNotAllowed)
		default:
			handler.ServeHTTP(w, r)
		}
	})
}

// only restricts a handler to the given roles. Without certificates it allows every caller.
func (n *Node) only(roles []registry.Role, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := n.mayRead(r, roles); err != nil {
			deny(w, err)
			return
		}
		handler.ServeHTTP(w, r)
	})
}

func deny(w http.ResponseWriter, err error) {
	switch registry.CodeOf(err) {
	case registry.CodePermissionDenied:
		http.Error(w, err.Error(), http.StatusForbidden)
	case registry.CodeUnauthenticated:
		w.Header().Set("WWW-Authenticate", `Bearer realm="holdfast"`)
		http.Error(w, err.Error(), http.StatusUnauthorized)
	default:
		unavailable(w, err.Error())
	}
}

func (n *Node) serveCaller(w http.ResponseWriter, r *http.Request) {
	caller, err := n.callerOf(r)
	if err != nil {
		deny(w, err)
		return
	}
	console.WriteCaller(w, caller, n.approverNames(r.Context(), caller))
}

// callerOf authenticates an HTTP request. Without certificates every caller is an operator.
func (n *Node) callerOf(r *http.Request) (*registry.Caller, error) {
	if n.certificates == nil {
		return &registry.Caller{Role: registry.RoleOperator}, nil
	}
	return transport.CallerOfHTTP(n, n.certificates, r)
}

// mayRead authenticates and authorizes an HTTP request.
func (n *Node) mayRead(r *http.Request, roles []registry.Role) error {
	caller, err := n.callerOf(r)
	switch {
	case err != nil:
		return err
	case !slices.Contains(roles, caller.Role):
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "%s has the role %s, but this endpoint requires %s", caller.Name, caller.Role, roles[0])
	case caller.Restricted():
		return registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "%s is restricted to some kinds, but this endpoint covers all: use the role %s", caller.Name, roles[0])
	}
	return nil
}
