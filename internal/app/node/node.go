// Package node assembles a node from package cluster, which knows no gRPC, and
// package transport, which knows no raft state. One address serves gRPC, raft
// and the calls between nodes.
package node

import (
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
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport"
)

// Peer is one of the first nodes of a cluster.
type Peer = cluster.Peer

type Config struct {
	// ID is the node's id. DataDir is created if it is missing.
	ID      string
	DataDir string
	// Addr is where the node listens.
	Addr string
	// HTTPAddr serves /healthz, /readyz, /metrics and /api/v1/; with "" nobody does. Pprof
	// adds Go's profiles under /debug/pprof/.
	HTTPAddr string
	Pprof    bool
	// TLS are the node's certificate and the CA of the cluster. Without them
	// clients are not asked who they are, and nothing that they send is encrypted.
	TLS certs.Files
	// Peers are the first nodes of the cluster, the same list on each of them. The
	// node's own entry is its address for the others. Once there is a cluster, the
	// list only helps to find others.
	Peers []Peer
	// FencingFloor and CountFromOne are those of cluster.Config.
	FencingFloor uint64
	CountFromOne bool
	// Advertise is the node's address for the others if it is not in Peers,
	// because it is to be added to a running cluster.
	Advertise string
	// Logger may be nil. Log, when set, takes its place: operators can read it and
	// change its level.
	Logger *slog.Logger
	Log    *Log
	// AuditAll writes a line about each write, also about those of workers.
	AuditAll bool
	// Tracing, when set, gets the spans of calls and writes.
	Tracing trace.TracerProvider
	// Settings are what operators are shown as the node's configuration, as JSON.
	// They must hold no secrets.
	Settings any
	// Fatal is called once at most, if the node cannot go on. Then end the
	// program.
	Fatal   func(error)
	Version string
	// HoldFormat, if not 0, is the newest format that the cluster may have while
	// this node is in it.
	HoldFormat uint32
	// Timing has raft's timeouts, Limits those of the watchdogs. Here and below,
	// zero values mean the defaults.
	Timing cluster.Timing
	Limits cluster.Limits
	// A snapshot is taken when SnapshotEntries have gathered, which is checked
	// each SnapshotInterval. TrailingLogs entries stay in the log behind it.
	SnapshotEntries  uint64
	SnapshotInterval time.Duration
	TrailingLogs     uint64
	// NoHandover is for nodes that stop together: a leader does not look for a
	// successor.
	NoHandover  bool
	WatchLimits transport.WatchLimits
	// ClientLimits bound what clients may take.
	ClientLimits transport.Limits
	// WrapLogStore may wrap raft's log store, to inject faults.
	WrapLogStore func(raft.LogStore) raft.LogStore
	// BreakKit is the URL of a `holdfast break`, which gets reports of calls and sets the clock.
	BreakKit string
}

// raftTimeout bounds an RPC of raft. The transfer of a snapshot gets more time
// if it is large.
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
	// stopping is closed when the node begins to stop.
	stopping chan struct{}
	// failed is set when the node cannot go on.
	failed atomic.Bool

	closeOnce sync.Once
	closeErr  error
}

// Start starts a node and returns as soon as it takes calls. AwaitLeader waits
// until a leader answers them. If ctx ends before, the node is stopped again.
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
	n := &Node{
		config: config, logger: config.Logger.With("node", config.ID),
		stopping: make(chan struct{}), calls: transport.NewMetrics(),
	}
	defer func() {
		if err != nil {
			n.undoStart()
		}
	}()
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
	var listen net.ListenConfig
	socket, err := listen.Listen(ctx, "tcp", config.Addr)
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", config.ID, err)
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
	n.Node, err = cluster.Open(cluster.Config{
		ID: config.ID, Addr: advertised, Founders: config.Peers, Storage: n.storage,
		FencingFloor: config.FencingFloor, CountFromOne: config.CountFromOne,
		Transport: n.rpc, Peers: n.peers, Timing: config.Timing, Limits: config.Limits,
		SnapshotEntries: config.SnapshotEntries, SnapshotInterval: config.SnapshotInterval, TrailingLogs: config.TrailingLogs,
		Logger: config.Logger, Fatal: n.fatal, Version: config.Version, ReadsFormat: config.HoldFormat,
		CertificateEnds: certificateEnds, Credentials: credentials, Tracer: traces.cluster(), Clock: breakKit(config.BreakKit).clock(),
	})
	if err != nil {
		return nil, err
	}
	n.metrics = n.newMetrics()
	n.serveRPC()
	if err = n.serveHTTP(ctx); err != nil {
		return nil, err
	}
	return n, nil
}

// credentials tells of the certificates that this node knows.
func (n *Node) credentials() registry.Credentials {
	all := registry.Credentials{Refused: n.certificates.Refusal()}
	add := func(kind, name, role string, c *x509.Certificate) {
		all.Known = append(all.Known, registry.Credential{Kind: kind, Name: name, Role: role, SinceMs: uint64(c.NotBefore.UnixMilli()), EndsMs: uint64(c.NotAfter.UnixMilli())})
	}
	add(registry.CredentialNode, n.config.ID, "", n.certificates.Certificate().Leaf)
	all.Known[0].EndsMs = uint64(n.certificates.Expires().UnixMilli()) // that of an intermediate CA may come first
	ca := n.certificates.Authority()
	add(registry.CredentialCA, ca.Subject.CommonName, "", ca)
	for _, c := range n.listener.ClientCertificates() {
		if subject, err := certs.SubjectOf(c); err == nil {
			add(registry.CredentialClient, subject.Name, subject.Role, c)
		}
	}
	return all
}

// advertisedAddr is the node's address for the others.
func advertisedAddr(config Config) (string, error) {
	for _, peer := range config.Peers {
		if peer.ID == config.ID {
			return peer.Addr, nil
		}
	}
	if len(config.Peers) > 0 {
		return "", fmt.Errorf("node %s is not among the peers: every node needs the same list, its own entry included", config.ID)
	}
	if config.Advertise == "" {
		return "", fmt.Errorf("node %s has no peers and no address that others reach it at", config.ID)
	}
	return config.Advertise, nil
}

// identity implements the interface of package transport.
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

// serveRPC starts the two gRPC servers: a public one, and one for other nodes.
// Calls that were forwarded arrive at the second one, which does not forward
// them again.
func (n *Node) serveRPC() {
	var callers transport.Callers
	if n.certificates != nil {
		callers = n.Node
	}
	trace := tracing{n.config.Tracing}.server()
	n.public = transport.NewServer(transport.ServerConfig{
		Backend: n, Cluster: n.clusterID, Callers: callers, Certificates: n.certificates, Watches: n.Node, WatchLimits: n.config.WatchLimits,
		Limits: n.config.ClientLimits, Leader: leaderConns{n}, Log: n.logger, AuditAll: n.config.AuditAll, Metrics: n.calls, Trace: trace,
		Observe: breakKit(n.config.BreakKit).observer(),
	})
	n.internal = transport.NewServer(transport.ServerConfig{
		Backend: n, Cluster: n.clusterID, Callers: callers, Node: n.Node, Log: n.logger, AuditAll: n.config.AuditAll, Metrics: n.calls, Trace: trace,
	})
	n.setServing(false)
	n.serving.Go(n.watchHealth)
	for server, listener := range map[*transport.Server]net.Listener{n.public: n.listener.Public(), n.internal: n.listener.Node()} {
		n.serving.Go(func() {
			if err := server.Serve(listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) && !errors.Is(err, net.ErrClosed) {
				n.logger.Error("gRPC server ended", "error", err)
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
		return nil, "", "", fmt.Errorf("node %s leads but does not serve yet", id)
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
	close(n.stopping)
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

// ParsePeers reads a list like "n1=host:port,n2=host:port".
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
			return nil, fmt.Errorf("peer %s: %s has no port that others could know: write that of the node's --addr", id, addr)
		}
		if ids[id] || addrs[addr] {
			return nil, fmt.Errorf("peer %s at %s: every peer needs an id and an address of its own", id, addr)
		}
		ids[id], addrs[addr] = true, true
		peers = append(peers, Peer{ID: id, Addr: addr})
	}
	if len(peers) == 0 {
		return nil, errors.New("the list names no node, for example n1=10.0.0.1:7400")
	}
	return peers, nil
}
