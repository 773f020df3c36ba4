// Package node assembles a Holdfast node from package cluster, which knows nothing of gRPC, and
// package transport, which knows nothing of the Raft state. It adds health checks, the HTTP
// endpoints and graceful shutdown. One address serves clients, Raft and node-to-node RPCs.
package node

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/jobapi"
	"github.com/holdfast-registry/holdfast/internal/app/oidc"
	"github.com/holdfast-registry/holdfast/internal/app/timeskip"
	"github.com/holdfast-registry/holdfast/internal/app/values"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// Peer is an initial member of a cluster.
type Peer = cluster.Peer

// Config configures a [Node].
type Config struct {
	// ID is the node's id. DataDir is created if it is missing.
	ID      string
	DataDir string
	// Addr is where the node listens, unless it is given a Socket, which it owns once it has started.
	Addr   string
	Socket net.Listener
	// HTTPAddr serves /healthz, /readyz, /metrics and /api/v1/; "" disables HTTP. Profiles, if set,
	// serves /debug/pprof/. It is injected because importing net/http/pprof changes global state.
	HTTPAddr string
	Profiles http.Handler
	// HTTPHosts are the host names, besides its own, under which a node without TLS serves HTTP.
	HTTPHosts []string
	// TLS names the node's certificate and the cluster's CA. Without them, client traffic is
	// neither authenticated nor encrypted.
	TLS certs.Files
	// Issuers are the identity providers whose ID tokens the node accepts. They need TLS.
	Issuers []oidc.Issuer
	// Peers lists the initial members and must be the same on each of them. The node's own entry is
	// its advertised address. After bootstrap the list is used only for discovery.
	Peers []Peer
	// FencingFloor and CountFromOne are passed to [cluster.Config].
	FencingFloor uint64
	CountFromOne bool
	// Advertise is the advertised address of a node that joins a running cluster and so has no
	// Peers.
	Advertise string
	// Logger may be nil. Log, if set, replaces it and lets operators fetch recent lines and change
	// the level.
	Logger *slog.Logger
	Log    *Log
	// AuditAll logs every write, including those of workers.
	AuditAll bool
	// Tracing, if set, receives spans for calls and writes.
	Tracing trace.TracerProvider
	// Settings is the configuration shown to operators, as JSON. It must contain no secrets.
	Settings any
	// Fatal is called at most once, on an unrecoverable error. The process should then exit.
	Fatal   func(error)
	Version string
	// HoldFormat, if not 0, caps the cluster's format version while this node is a member.
	HoldFormat uint32
	// TZData is passed to [cluster.Config].
	TZData string
	// ValueStore locates the store for large values, and ValueGrace is how long they outlive their jobs.
	// UploadQuota bounds each caller's unused uploads. See [values.Config].
	ValueStore  string
	ValueGrace  time.Duration
	UploadQuota uint64
	// StepValueThreshold, if not 0, is the size above which step results are moved to the value store.
	StepValueThreshold int
	// StreamRetention is passed to [cluster.Config]. StreamOrigins are the origins whose pages may
	// follow output streams.
	StreamRetention time.Duration
	StreamOrigins   []string
	// Timing has the Raft timeouts and Limits the watchdog thresholds. Here and below, zero values
	// select the defaults.
	Timing cluster.Timing
	Limits cluster.Limits
	// A snapshot is taken after SnapshotEntries new entries, checked every SnapshotInterval. Log
	// compaction keeps TrailingLogs entries.
	SnapshotEntries  uint64
	SnapshotInterval time.Duration
	TrailingLogs     uint64
	// NoHandover disables leadership transfer on shutdown, for nodes that stop together.
	NoHandover  bool
	WatchLimits transport.WatchLimits
	// ClientLimits bounds the resources that clients may use.
	ClientLimits transport.Limits
	// WrapLogStore and WrapTransport may wrap Raft's log store and transport, to inject faults.
	WrapLogStore  func(raft.LogStore) raft.LogStore
	WrapTransport func(*raft.NetworkTransport) raft.Transport
	// Clock, if set, replaces the system's clock, to inject faults.
	Clock cluster.Clock
	// BreakKit is the URL of a `holdfast break` run, which receives call reports and controls the
	// clock.
	BreakKit string
	// TimeSkipping lets tests skip time. It needs a new data directory, and a cluster of one node.
	TimeSkipping bool
	// AnswerAs is passed to [cluster.Config].
	AnswerAs []string
}

// raftTimeout bounds a Raft RPC. Large snapshot transfers get more time.
const raftTimeout = 10 * time.Second

// Node is a running node. All methods are safe for concurrent use.
type Node struct {
	*cluster.Node

	config       Config
	logger       *slog.Logger
	storage      *cluster.Storage
	certificates *certs.Source
	listener     *transport.Listener
	conns        *transport.NodeConns
	peers        *transport.Peers
	values       *values.Service
	skipper      *timeskip.Skipper
	idTokens     *oidc.Verifier
	rpc          *raft.NetworkTransport
	public       *transport.Server
	internal     *transport.Server
	http         *http.Server
	httpAddr     string
	serving      sync.WaitGroup

	metrics *prometheus.Registry
	calls   *transport.Metrics
	// ready is the last status of the health service.
	ready atomic.Bool
	// caughtUp is set once the node has applied what the leader had when it
	// started.
	caughtUp atomic.Bool
	// running is canceled by beginStop when the node begins to stop.
	running   context.Context
	beginStop context.CancelFunc
	// failed is set after an unrecoverable error.
	failed atomic.Bool

	closeOnce     sync.Once
	closeErr      error
	storageClosed chan struct{}
}

// Start starts a node and returns as soon as it accepts calls. Use [Node.AwaitLeader] to wait until
// they can succeed. If startup fails, everything already started is stopped.
func Start(ctx context.Context, config Config) (_ *Node, err error) {
	if config.Log != nil {
		config.Logger = config.Log.Logger()
	}
	if config.Logger == nil {
		config.Logger = slog.New(slog.DiscardHandler)
	}
	advertised, err := advertisedAddr(config)
	if err != nil {
		return nil, err
	}
	n := &Node{config: config, logger: config.Logger.With("node", config.ID), calls: transport.NewMetrics(), storageClosed: make(chan struct{})}
	n.running, n.beginStop = context.WithCancel(context.Background())
	n.idTokens = oidc.NewVerifier(n.running, config.Issuers, n.logger)
	defer func() {
		if err != nil {
			n.undoStart()
		}
	}()
	if err = timeskip.ClaimDataDir(config.DataDir, config.TimeSkipping); err != nil {
		return nil, err
	}
	if n.storage, err = cluster.OpenStorage(config.DataDir, config.ID); err != nil {
		return nil, err
	}
	if config.WrapLogStore != nil {
		n.storage.LogStore = config.WrapLogStore(n.storage.LogStore)
	}
	var certificateEnds func() time.Time
	var credentials func() registry.Credentials
	if config.TLS != (certs.Files{}) {
		if n.certificates, err = certs.OpenNode(config.TLS, config.ID); err != nil {
			return nil, err
		}
		n.certificates.Logger = n.logger
		certificateEnds, credentials = n.certificates.Expires, n.credentials
	}
	socket := config.Socket
	if socket == nil {
		if socket, err = new(net.ListenConfig).Listen(ctx, "tcp", config.Addr); err != nil {
			return nil, fmt.Errorf("node %s: %w", config.ID, err)
		}
	}
	n.listener = transport.NewListener(socket, transport.Config{
		Identity: identity{n.storage.Identity()}, Certificates: n.certificates, Logger: config.Logger, Silence: config.Timing.Heartbeat,
		Limits: config.ClientLimits, Metrics: n.calls,
	})
	traces := tracing{config.Tracing}
	n.conns = transport.NewNodeConns(n.listener, traces.client()...)
	n.peers = transport.NewPeers(n.conns)
	stream := n.listener.RaftStream()
	n.rpc = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                stream,
		ServerAddressProvider: stream,
		MaxPool:               3,
		Timeout:               raftTimeout,
		Logger:                cluster.RaftLogger(config.Logger),
	})
	var rpc raft.Transport = n.rpc
	if config.WrapTransport != nil {
		rpc = config.WrapTransport(n.rpc)
	}
	n.Node, err = cluster.Open(cluster.Config{
		ID: config.ID, Addr: advertised, Founders: config.Peers, Storage: n.storage,
		FencingFloor: config.FencingFloor, CountFromOne: config.CountFromOne,
		Transport: rpc, Peers: n.peers, Timing: config.Timing, Limits: config.Limits,
		SnapshotEntries: config.SnapshotEntries, SnapshotInterval: config.SnapshotInterval, TrailingLogs: config.TrailingLogs,
		Logger: config.Logger, Fatal: n.fatal, Version: config.Version, ReadsFormat: config.HoldFormat, TZData: config.TZData,
		BackupValues:    func(ctx context.Context) fsm.ValueOpener { return n.values.ForBackup(ctx) },
		CertificateEnds: certificateEnds, Credentials: credentials, Tracer: traces.cluster(), Clock: cmp.Or(config.Clock, breakKit(config.BreakKit).clock()),
		StreamRetention: config.StreamRetention, TimeSkipping: config.TimeSkipping, AnswerAs: config.AnswerAs,
	})
	if err != nil {
		return nil, err
	}
	if config.TimeSkipping {
		n.skipper = timeskip.New(n.Node)
	}
	n.values, err = values.New(n.Node, values.Config{
		Location: config.ValueStore, DataDir: config.DataDir, Grace: config.ValueGrace, UploadQuota: config.UploadQuota,
		StepThreshold: config.StepValueThreshold, Logger: n.logger,
	})
	if err != nil {
		return nil, err
	}
	n.serving.Go(func() { n.values.Sweep(n.running) })
	n.serving.Go(func() { n.values.Watch(n.running) })
	n.metrics = n.newMetrics()
	n.serveRPC()
	if err = n.serveHTTP(ctx); err != nil {
		return nil, err
	}
	return n, nil
}

// credentials reports the certificates that this node knows.
func (n *Node) credentials() registry.Credentials {
	all := registry.Credentials{Refused: n.certificates.Refusal()}
	add := func(kind, name, role string, c *x509.Certificate) {
		all.Known = append(all.Known, registry.Credential{Kind: kind, Name: name, Role: role, SinceMs: uint64(c.NotBefore.UnixMilli()), EndsMs: uint64(c.NotAfter.UnixMilli())})
	}
	add(registry.CredentialNode, n.config.ID, "", n.certificates.Certificate().Leaf)
	all.Known[0].EndsMs = uint64(n.certificates.Expires().UnixMilli()) // an intermediate CA may expire first
	ca := n.certificates.Authority()
	add(registry.CredentialCA, ca.Subject.CommonName, "", ca)
	for _, c := range n.listener.ClientCertificates() {
		if subject, err := certs.SubjectOf(c); err == nil {
			add(registry.CredentialClient, subject.Name, subject.Role, c)
		}
	}
	return all
}

// advertisedAddr returns the address at which peers reach this node.
func advertisedAddr(config Config) (string, error) {
	for _, peer := range config.Peers {
		if peer.ID == config.ID {
			return peer.Addr, nil
		}
	}
	if len(config.Peers) > 0 {
		return "", fmt.Errorf("node %s is not in the peer list: every node needs the same list, including its own entry", config.ID)
	}
	if config.Advertise == "" {
		return "", fmt.Errorf("node %s has neither peers nor an advertised address", config.ID)
	}
	return config.Advertise, nil
}

// identity implements [transport.Identity].
type identity struct{ *cluster.Identity }

func (i identity) Self() transport.Hello {
	clusterID, nodeID, instanceID := i.Identity.Self()
	return transport.Hello{ClusterID: clusterID, NodeID: nodeID, InstanceID: instanceID}
}

func (i identity) Refuses(peer transport.Hello) error {
	return i.Identity.Refuses(peer.NodeID, peer.InstanceID)
}

func (i identity) Greeting(peer transport.Hello) []byte {
	return i.Identity.Greeting(peer.NodeID, peer.InstanceID)
}

func (i identity) Greeted(peer transport.Hello, verified bool, greeting []byte) {
	i.Identity.Greeted(peer.NodeID, peer.InstanceID, verified, greeting)
}

// AddMember implements [registry.Admin].
func (n *Node) AddMember(ctx context.Context, id, addr string, force bool) error {
	if err := n.checkGrowth(ctx); err != nil {
		return err
	}
	return n.Node.AddMember(ctx, id, addr, force)
}

// AddStandby implements [registry.Standbys].
func (n *Node) AddStandby(ctx context.Context, id, addr string) error {
	if err := n.checkGrowth(ctx); err != nil {
		return err
	}
	return n.Node.AddStandby(ctx, id, addr)
}

// checkGrowth rejects a new member that could not use this node's state.
func (n *Node) checkGrowth(ctx context.Context) error {
	if n.config.TimeSkipping {
		return errSkipsTime
	}
	return n.values.CheckGrowth(ctx)
}

// SaveBackup implements [registry.Admin].
func (n *Node) SaveBackup(ctx context.Context, receive func(registry.BackupPart) error) error {
	if n.config.TimeSkipping {
		return errSkipsTime
	}
	return n.Node.SaveBackup(ctx, receive)
}

// errSkipsTime keeps a state whose times may be in the future from reaching another node.
var errSkipsTime = registry.Errorf(registry.CodeInvalidArgument, registry.Fields{},
	"a cluster that skips time has one node and no backups: start one without --time-skipping")

// serveRPC starts the public and the internal gRPC server. Forwarded calls arrive at the internal
// one, which does not forward them again.
func (n *Node) serveRPC() {
	var callers transport.Callers
	if n.certificates != nil {
		callers = n
	}
	trace, jobs := tracing{n.config.Tracing}.server(), jobapi.New(n.Node, n.values, n.skipper, n.config.Limits.StateBytes)
	n.metrics.MustRegister(jobs.Metrics()...)
	n.public = transport.NewServer(transport.ServerConfig{
		Backend: n, Cluster: n.clusterID, Callers: callers, Certificates: n.certificates, Watches: n.Node, WatchLimits: n.config.WatchLimits,
		Limits: n.config.ClientLimits, Leader: leaderConns{n}, Log: n.logger, AuditAll: n.config.AuditAll, Metrics: n.calls, Trace: trace,
		Observe: breakKit(n.config.BreakKit).observer(), Jobs: jobs, Values: n.values,
	})
	n.internal = transport.NewServer(transport.ServerConfig{
		Backend: n, Cluster: n.clusterID, Callers: callers, Node: n, Log: n.logger, AuditAll: n.config.AuditAll, Metrics: n.calls, Trace: trace, Jobs: jobs,
	})
	n.setServing(false)
	n.serving.Go(n.watchHealth)
	for server, listener := range map[*transport.Server]net.Listener{n.public: n.listener.Public(), n.internal: n.listener.Node()} {
		n.serving.Go(func() {
			if err := server.Serve(listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) && !errors.Is(err, net.ErrClosed) {
				n.logger.Error("gRPC server failed", "error", err)
			}
		})
	}
}

func (n *Node) clusterID() string {
	clusterID, _, _ := n.storage.Identity().Self()
	return clusterID
}

// leaderConns finds the leader for calls that are forwarded.
type leaderConns struct{ n *Node }

func (l leaderConns) LeaderConn(context.Context) (grpc.ClientConnInterface, string, string, error) {
	id, addr, _ := l.n.Leader()
	switch id {
	case "":
		return nil, "", "", errors.New(l.n.Standstill())
	case l.n.config.ID:
		return nil, "", "", fmt.Errorf("node %s is the leader but is not serving yet", id)
	}
	conn, err := l.n.conns.Conn(id)
	if err != nil {
		return nil, id, addr, err
	}
	return conn, id, addr, nil
}

func (l leaderConns) LeaderChanged() <-chan struct{} { return l.n.LeaderChanged() }

func (l leaderConns) LeaderSilence() time.Duration {
	return time.Duration(l.n.LastContactMs()) * time.Millisecond
}

// Addr is where the node listens.
func (n *Node) Addr() string { return n.listener.Addr().String() }

// HTTPAddr is where HTTP is served, or "".
func (n *Node) HTTPAddr() string { return n.httpAddr }

// undoStart stops what a failed Start has started.
func (n *Node) undoStart() {
	n.beginStop()
	if n.public != nil {
		n.public.Stop()
		n.internal.Stop()
	}
	if n.Node != nil {
		n.Node.Close()
	}
	if n.conns != nil {
		n.conns.Close()
	}
	if n.rpc != nil {
		n.rpc.Close()
	}
	if n.listener != nil {
		n.listener.Close()
	}
	n.serving.Wait()
	if n.storage != nil {
		n.storage.Close()
	}
}

// ParsePeers parses a list such as "n1=host:port,n2=host:port".
func ParsePeers(text string) ([]Peer, error) {
	var peers []Peer
	ids, addrs := make(map[string]bool), make(map[string]bool)
	for _, entry := range rules.Members(strings.Split(text, ",")) {
		id, addr, ok := strings.Cut(entry, "=")
		if !ok {
			return nil, fmt.Errorf("peer %q is not of the form id=host:port", entry)
		}
		id = strings.TrimSpace(id)
		if err := rules.ValidateID("peer id", id); err != nil {
			return nil, err
		}
		addr, err := rules.Address(addr)
		if err != nil {
			return nil, fmt.Errorf("peer %s: %w", id, err)
		}
		if strings.HasSuffix(addr, ":0") {
			return nil, fmt.Errorf("peer %s: %s needs a fixed port: use the port of that node's --addr", id, addr)
		}
		if ids[id] || addrs[addr] {
			return nil, fmt.Errorf("peer %s at %s: peer IDs and addresses must be unique", id, addr)
		}
		ids[id], addrs[addr] = true, true
		peers = append(peers, Peer{ID: id, Addr: addr})
	}
	if len(peers) == 0 {
		return nil, errors.New("the peer list is empty; expected entries such as n1=10.0.0.1:7400")
	}
	return peers, nil
}
